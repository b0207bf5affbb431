"""A status request that times out does not prove that this node's etcd is down."""

import math
import re
from functools import partial

import pytest

from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd_errors import GrpcCode
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT, FakeGateway
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)
RESTART = "mesh etcd restart"


class Stalled(FakeGateway):
    """This node's etcd does not respond until the time `until`, or until it is restarted."""

    def __init__(self, until, process, world, caller, address):
        super().__init__(world, caller, address)
        self.until = until
        self.process = process

    def _reached(self, timeout_seconds):
        is_same = self._world.processes.get(self._caller.name) is self.process
        if self._address == LOCALHOST and is_same and self._caller.clock.monotonic() < self.until:
            self._fail(GrpcCode.DEADLINE, "the connection timed out", timeout_seconds)
        return super()._reached(timeout_seconds)


def stall(world, seconds):
    node = world.net.nodes["b"]
    until = node.clock.monotonic() + seconds
    node.etcd_at = partial(Stalled, until, world.etcd.processes["b"], world.etcd, node)


def starts(world):
    return world.net.nodes["b"].units.unit(UNIT).starts


def change_settings(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text() + "etcd: {quota_mb: 300}\n")


@pytest.mark.parametrize("seconds", [8, math.inf])
def test_a_stalled_etcd_is_not_restarted_while_another_voter_is_off(world, seconds):
    world.net.nodes["c"].power_off()
    before = starts(world)
    stall(world, seconds)
    status, error = document(world, "b", RESTART)
    assert (status, error.get("rule"), starts(world)) == (3, "restart-not-now", before)


def test_the_dry_run_plans_no_restart_of_a_stalled_etcd(world):
    world.net.nodes["c"].power_off()
    stall(world, 8)
    assert not restart.preview(world.host("b"), world.loaded("b")).steps


def test_apply_does_not_restart_a_stalled_etcd(world):
    world.net.nodes["c"].power_off()
    before = starts(world)
    change_settings(world)
    stall(world, math.inf)
    assert document(world, "b", "spec apply")[1]["restart_due"]
    assert starts(world) == before


def test_other_maintenance_does_not_interrupt_a_stalled_etcd(world):
    """A rotation and a defragmentation take their turns in this way."""
    world.net.nodes["c"].power_off()
    stall(world, 8)
    waiting = restart.in_turn(world.host("b"), world.loaded("b"), pytest.fail)
    assert waiting.waiting_for == "c"


def test_the_hint_restarts_an_etcd_that_hangs(world):
    world.net.nodes["c"].power_off()
    before = starts(world)
    stall(world, math.inf)
    hint = re.findall("`keel (.*?)`", document(world, "b", RESTART)[1]["remedy"])[-1]
    assert document(world, "b", hint)[0] == 0
    assert starts(world) == before + 1


def test_an_etcd_that_responds_again_is_not_restarted_as_hung(world):
    world.net.nodes["c"].power_off()
    stall(world, 8)
    assert document(world, "b", f"{RESTART} --hung")[1].get("rule") == "restart-not-now"


def test_an_etcd_that_hangs_is_restarted_if_the_other_voters_consent(world):
    before = starts(world)
    stall(world, math.inf)
    assert document(world, "b", RESTART)[0] == 0
    assert starts(world) == before + 1


def test_an_etcd_that_is_down_needs_no_consent(world):
    world.net.nodes["c"].power_off()
    world.net.nodes["b"].units.stop(UNIT)
    assert document(world, "b", RESTART)[0] == 0


def test_an_etcd_that_rejects_keel_is_not_restarted(world):
    before = starts(world)
    world.etcd.users = True
    assert document(world, "b", RESTART)[1].get("rule") == "restart-not-now"
    assert starts(world) == before


@pytest.mark.parametrize("command", ["recover", "reset --only-snapshot"])
def test_a_stall_does_not_permit_a_command_for_an_etcd_that_is_down(world, command):
    expected = document(world, "b", f"mesh etcd {command}")[1]["rule"]
    stall(world, 8)
    assert document(world, "b", f"mesh etcd {command}")[1].get("rule") == expected


def test_a_restart_after_which_etcd_does_not_serve_is_no_refusal(world):
    for name in "ac":
        world.net.nodes[name].units.stop(UNIT)
    status, result = document(world, "b", RESTART)
    assert (status, result.get("restarted")) == (4, True)


def test_apply_reports_a_restart_after_which_etcd_does_not_serve(world):
    for name in "ac":
        world.net.nodes[name].units.stop(UNIT)
    change_settings(world)
    changed = document(world, "b", "spec apply")[1]["changed"]
    assert changed[-1].startswith(f"restart {UNIT}:")


@pytest.mark.parametrize(("seconds", "status"), [(30, 0), (math.inf, 4)])
def test_a_restart_only_waits_for_an_etcd_that_is_still_starting(world, seconds, status):
    before = starts(world)
    world.net.nodes["b"].units.unit(UNIT).comes_up = True
    stall(world, seconds)
    found, result = document(world, "b", RESTART)
    assert (found, result["restarted"], starts(world)) == (status, False, before)


def test_the_operator_can_restart_an_etcd_whose_start_hangs(world):
    before = starts(world)
    world.net.nodes["b"].units.unit(UNIT).comes_up = True
    stall(world, math.inf)
    assert document(world, "b", f"{RESTART} --hung")[0] == 0
    assert starts(world) == before + 1
