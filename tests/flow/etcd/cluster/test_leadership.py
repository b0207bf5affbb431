"""`keel mesh etcd leader`: another voter leads."""

import pytest

from keel.cli.etcd import upkeep as cli_etcd
from keel.entrypoints.command import plan_command
from keel.errors import DeadlinePassed, Refused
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
def test_whoever_is_asked_the_named_one_leads(world, at):
    assert steps(world, "b", at=at) == [("move-leader", "b")]
    assert the_cluster(world).leader == world.etcd.processes["a"].member
    assert leader(world, "b", at=at) == "b leads"
    assert the_cluster(world).leader == world.etcd.processes["b"].member
    assert leader(world, "b", at=at) == "already so"
    assert steps(world, "b", at=at) == []


def test_who_cannot_lead_is_refused(world):
    off(world, "c")
    with pytest.raises(Refused, match="c is no voter that serves"):
        leader(world, "c")
    off(world, "b")
    with pytest.raises(Refused, match="no leader"):
        leader(world, "b")


def test_a_change_that_never_comes_is_told(world):
    world.etcd.stubborn = True
    with pytest.raises(DeadlinePassed):
        leader(world, "b")
