"""`keel mesh status --wait` returns once the mesh is ready, and exits with 4 otherwise."""

import pytest

from keel.cli import status as cli
from keel.mesh.monitoring.deciding import readiness
from keel.mesh.reach.tolerance import LinkKind
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.monitoring.status_kit import formed
from tests.flow.world import World
from tests.page.pages_kit import lose


@given
@arranged
def world(scratch):
    """a, b and c are voters. d runs no etcd."""
    made = World(scratch)
    formed(made)
    made.admit("d", mode="cloud")
    made.timers(seconds=0)
    return made


def wait(world, name):
    """Return the exit status, and the seconds that the command took."""
    begun = world.net.clock.monotonic()
    status, found = document(world, name, "mesh status --wait 1m")
    assert found["schema"] == "keel.status/1"
    return status, world.net.clock.monotonic() - begun


def test_a_ready_mesh_needs_no_wait(world):
    for name in "bd":
        status, seconds = wait(world, name)
        assert (status, seconds < cli.WAIT_PAUSE_SECONDS) == (0, True)


def test_the_wait_ends_when_a_voter_serves_again(world):
    units = world.net.nodes["c"].units
    units.stop("etcd.service")
    world.net.clock.after(20, lambda: units.start("etcd.service"))
    status, seconds = wait(world, "b")
    assert (status, 20 <= seconds < 60) == (0, True)


@pytest.mark.simulated_hours
def test_only_a_silent_voter_is_a_timeout(world):
    world.off("d")
    assert wait(world, "b")[0] == 0
    world.off("c")
    status, seconds = wait(world, "b")
    assert (status, seconds >= 60) == (4, True)


def test_a_member_that_neither_votes_nor_relays_may_be_off(world):
    spec, url = world.host("a").paths.spec, "https://hc.example/ping"
    spec.write_text(f"{spec.read_text()}monitor: {{heartbeat: '{url}'}}\n")
    lose(world, "d")
    world.net.clock.sleep(300)
    world.timers("a", seconds=0)
    found = document(world, "a", "mesh status")[1]
    assert [(one["code"], one["severity"]) for one in found["warnings"]] == [
        ("member-down", "warning")
    ]
    assert (url, "") in world.net.nodes["a"].alerts.taken


@pytest.mark.simulated_hours
def test_a_voter_is_needed_even_if_it_no_longer_offers_etcd(world):
    world.net.nodes["c"].overlay_etcd_installed = False
    world.timers(seconds=60, rounds=2)
    assert not world.loaded("a").view.by_key(world.loaded("c").key).capable
    lose(world, "c")
    assert document(world, "a", "mesh status")[1]["verdict"]["health"] == "critical"
    assert wait(world, "a")[0] == 4


@pytest.mark.simulated_hours
def test_a_relay_without_etcd_is_critical_and_awaited(tmp_path):
    world = World(tmp_path)
    world.mesh("a", mode="cloud")
    for name in "bc":
        world.node(name, nat="random")
        world.admit(name)
    world.find_paths(seconds=60)
    document(world, "b", "mesh status")
    world.off("a")
    world.find_paths(seconds=60)
    warnings = document(world, "b", "mesh status")[1]["warnings"]
    assert [one["severity"] for one in warnings if one["text"].startswith("a is")] == ["critical"]
    assert wait(world, "b")[0] == 4


def test_two_members_without_a_path_are_awaited(world):
    found = cli.collect_status(world.host("b"))
    apart = replace(found.paths[-1], path=LinkKind.NONE)
    assert readiness.awaited(found) is None
    assert readiness.awaited(replace(found, paths=(*found.paths[:-1], apart)))


def test_etcd_is_awaited_from_the_third_member_on(tmp_path):
    world = World(tmp_path)
    world.mesh("ab")
    found = cli.collect_status(world.host("a"))
    assert wait(world, "a")[0] == 0
    third = replace(found.members[0], name="c")
    assert readiness.awaited(replace(found, members=(*found.members, third)))


def test_the_time_needs_a_unit(world):
    assert typed(world, "b", "mesh status --wait 5")[0] == 2
