"""A node that is not a voter yet refuses snapshots and restores, and warns of nothing later."""

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.backup.restore_kit import snapshot
from tests.flow.growing import grow, three_and_a_learner
from tests.flow.held import codes

pytestmark = pytest.mark.simulated_hours
world = given(three_and_a_learner)


@pytest.mark.parametrize("name", ["d", "e"], ids=["a learner", "outside the cluster"])
@pytest.mark.parametrize("command", ["backup now", "restore {}", "restore {} --dry-run"])
def test_the_command_is_refused_until_the_node_is_a_voter(world, name, command):
    line = f"mesh etcd {command.format(snapshot(world))}"
    if name == "e":
        world.etcd.lost_requests["promote"] = 99  # e waits behind d
        world.admit("e")
    status, error = document(world, name, line)
    assert (status, error["rule"]) == (3, "snapshot-not-voter")
    assert not world.host(name).paths.snapshot_failure.exists()
    world.etcd.lost_requests.clear()
    grow(world, *"abcde"[: "abcde".index(name) + 1])
    assert "snapshot-failed" not in codes(world, name)
    assert document(world, name, line)[0] == 0
