"""`keel mesh etcd leader` transfers the leadership to another voter."""

import pytest

from keel.cli.etcd import upkeep as cli_etcd
from keel.entrypoints.command import plan_command
from keel.results.errors import DeadlinePassed, Refused
from tests.flow.growing import off, the_cluster, three_voters


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path)
    made.etcd.lead("a")
    return made


def leader(world, name, *, at="a"):
    return cli_etcd.leader.run(world.host(at), name=name).text


def steps(world, name, *, at="a"):
    plan = plan_command(world.host(at), lambda dry: cli_etcd.leader.run(dry, name=name))
    return [(one.action, one.subject) for one in plan.steps]


@pytest.mark.parametrize("at", "abc")
def test_any_member_can_transfer_the_leadership(world, at):
    assert steps(world, "b", at=at) == [("move-leader", "b")]
    assert the_cluster(world).leader == world.etcd.processes["a"].member
    assert leader(world, "b", at=at) == "Transferred the leadership of etcd to b."
    assert the_cluster(world).leader == world.etcd.processes["b"].member
    assert leader(world, "b", at=at) == "Nothing to do: b is already the leader of etcd."
    assert steps(world, "b", at=at) == []


def test_a_transfer_is_refused_without_a_healthy_target_or_without_a_leader(world):
    off(world, "c")
    with pytest.raises(Refused, match="c is not a healthy voter"):
        leader(world, "c")
    off(world, "b")
    with pytest.raises(Refused, match="cannot reach the leader of etcd: etcd on a has no leader"):
        leader(world, "b")


def test_a_transfer_that_etcd_does_not_make_times_out(world):
    world.etcd.stubborn = True
    with pytest.raises(DeadlinePassed):
        leader(world, "b")
