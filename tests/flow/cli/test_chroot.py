"""keel runs on a member's disk, in a rescue system's chroot."""

import pytest

from keel.system.clock import SystemClock
from keel.system.machine import LinuxMachine
from tests.fakes.machine import FakeProc
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_voters

world = given(three_voters)


@pytest.mark.parametrize(
    "line",
    [
        "mesh status",
        "mesh doctor",
        "diff",
        "mesh etcd backup now",
        "mesh etcd reset --only-snapshot",
    ],
)
def test_a_command_says_that_systemd_is_not_running_and_how_to_save_the_data(world, line):
    node = world.net.nodes["a"]
    node.machine.is_booted = False
    status, _, (error, hint) = typed(world, "a", line)
    assert (status, "systemd is not running" in error) == (3, True)
    database = (node.paths.etcd_data / "member/snap/db").relative_to(node.paths.root / "var/lib")
    assert f"`keel mesh etcd restore {database} --without-checksum --dry-run`" in hint


@pytest.mark.parametrize(
    "line", ["mesh etcd backup list", "mesh log", "mesh trust list", "spec check", "spec show"]
)
def test_a_command_that_needs_only_files_works(world, line):
    world.net.nodes["a"].machine.is_booted = False
    status, found = document(world, "a", line)
    assert (status, found.get("settings", [])) == (0, [])


def test_the_systemd_of_the_rescue_system_does_not_count(tmp_path):
    machine = LinuxMachine(FakeProc(), SystemClock(), root=tmp_path)
    assert not machine.runs_systemd()
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    assert machine.runs_systemd()
    first = tmp_path / "proc/1/root"
    first.parent.mkdir(parents=True)
    first.symlink_to(tmp_path)
    assert machine.runs_systemd()
    first.unlink()
    first.symlink_to(tmp_path.parent)
    assert not machine.runs_systemd()
