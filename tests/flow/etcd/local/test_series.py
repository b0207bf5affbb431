"""etcd.env enables the checks for corruption in the form that the installed etcd knows."""

import pytest

from keel.mesh.etcd.local import start_guard
from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster
from tests.flow.world import Asks

world = given(three_in_a_cluster)

VARIABLES = [
    "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=true",
    "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED=true",
    "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES=3000",
]
GATES = [
    "ETCD_FEATURE_GATES=InitialCorruptCheck=true,CompactHashCheck=true",
    "ETCD_SNAPSHOT_CATCHUP_ENTRIES=3000",
    "ETCD_WARNING_APPLY_DURATION=3s",
]


def checks(world):
    lines = (world.host("b").paths.etcd_config / "etcd.env").read_text().splitlines()
    return [
        line
        for line in lines
        if any(part in line for part in ("EXPERIMENTAL", "GATES", "CATCHUP", "WARNING"))
    ]


def start(world, version):
    node = world.net.nodes["b"]
    node.machine.etcd = version
    node.units.restart(ETCD_UNIT)
    assert "b" in world.etcd.processes


@pytest.mark.parametrize(
    ("version", "lines"),
    [("3.5.30", VARIABLES), ("3.6.14", VARIABLES), ("3.7.1", GATES), ("3.10.0", GATES)],
)
def test_a_start_gets_the_form_of_its_series_and_the_passes_keep_it(world, version, lines):
    start(world, version)
    assert checks(world) == lines
    world.tend("b")
    assert checks(world) == lines
    assert not start_guard.restart_due(world.host("b"))
    assert document(world, "b", "spec apply")[1]["restart_due"] is False


def test_a_package_that_is_only_installed_changes_no_setting(world):
    world.net.nodes["b"].machine.etcd = "3.7.1"
    world.tend("b")
    assert checks(world) == VARIABLES
    assert not start_guard.restart_due(world.host("b"))


def test_a_guard_that_runs_beside_a_running_etcd_changes_no_setting(world):
    world.net.nodes["b"].machine.etcd = "3.7.1"
    start_guard.guard(world.host("b"), Asks(world.host("b")), invocation="")
    assert checks(world) == VARIABLES


def test_etcd_starts_in_the_installed_form_if_its_version_cannot_be_read_in_time(world):
    start(world, "3.7.1")
    world.net.nodes["b"].machine.etcd_version_hangs = True
    start(world, "3.7.1")
    assert checks(world) == GATES


def test_the_form_stays_for_an_unknown_version_and_follows_a_downgrade(world):
    start(world, "3.7.1")
    start(world, None)
    assert checks(world) == GATES
    start(world, "3.6.14")
    assert checks(world) == VARIABLES


@pytest.mark.parametrize(("version", "api"), [("3.5.30", "3"), ("3.6.14", None)])
def test_etcdctl_gets_only_variables_that_it_knows(world, version, api):
    world.net.nodes["b"].machine.etcd = version
    assert document(world, "b", "mesh etcd env")[1]["env"].get("ETCDCTL_API") == api
