"""What else happens while the signer asks the members how far a rotation is."""

import pytest

from keel.errors import Refused
from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.rotation.phases import Action, RotationPhase
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import Direction
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import drop_old, roll_back, start, until
from tests.flow.etcd.signer.move_and_replace_kit import export, gone, move, replace, signers
from tests.flow.growing import three_in_a_cluster

pytestmark = pytest.mark.lives
world = given(three_in_a_cluster)


def idle(_):
    """Nothing was begun."""


def ready(world):
    """The signer's next pass has the new root sign."""
    start(world)
    for _ in range(30):
        if signer.fetch_status(world.host("a"), world.loaded("a")).action is Action.SWITCH:
            return
        world.sync("a")
        for name in "bc":
            world.tend(name)
            world.kicks.clear()  # who is done has the signer look
        member.follow(State(world.host("a"), world.loaded("a")))
    raise AssertionError("the members did not follow")


def switched(world):
    start(world)
    until(world, RotationPhase.SWITCHED)


def advance(world):
    signer.advance(State(world.host("a"), world.loaded("a")))


def hand_over(world):
    move(world, "a", "b")


def while_asked(world, act):
    """Do it as soon as b is asked something; the record that a has then."""
    node, decided = world.net.nodes["b"], []
    answer = node.handler

    def interrupted(path, source, body):
        if path == ETCD_PATH:
            node.handler = answer
            act(world)
            decided.append(files.load_signing_record(world.host("a")))
        return answer(path, source, body)

    node.handler = interrupted
    return decided


@pytest.mark.parametrize(
    ("before", "first", "then"),
    [
        (idle, start, start),
        (ready, advance, roll_back),
        (ready, advance, hand_over),
        (switched, drop_old, roll_back),
        (switched, drop_old, hand_over),
    ],
)
def test_what_was_decided_meanwhile_stands(world, before, first, then):
    before(world)
    decided = while_asked(world, then)
    if first is advance:
        first(world)
    else:
        with pytest.raises(Refused, match="another command was faster"):
            first(world)
    assert decided == [files.load_signing_record(world.host("a"))]
    assert len(signers(world, "abc")) == 1


def test_without_a_leader_nobody_says_who_has_to_be_ready(world):
    """The way back begins all the same."""
    ready(world)
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    roll_back(world)
    standing = signer.fetch_status(world.host("a"), world.loaded("a"))
    assert standing.phase is RotationPhase.ROLLING_BACK
    assert [one.waiting_for for one in standing.waiting] == ["etcd's list"]


def test_a_signer_without_an_etcd_asks_the_members_all_the_same(world):
    start(world)
    world.net.nodes["c"].power_off()
    world.admit("d")
    assert "d" not in world.etcd.processes
    move(world, "a", "d")
    world.timers("a", "b", "d", seconds=7.0, rounds=3)
    assert signers(world, "abd") == ["d"]
    standing = signer.fetch_status(world.host("d"), world.loaded("d"))
    assert (standing.phase, standing.action) == (RotationPhase.DISTRIBUTING, None)
    assert "c" in [one.waiting_for for one in standing.waiting]


def test_an_export_from_before_it_began_leads_back(world):
    older = export(world)
    ready(world)
    gone(world)
    replace(world, "b", older)
    record = files.load_signing_record(world.host("b"))
    assert (record.signs, record.direction) == (1, Direction.BACK)


def test_a_newer_root_does_not_sign_before_its_time(world):
    """All that is left of the signer's disk is the key that nobody was to see yet."""
    ready(world)
    gone(world)
    paths = world.host("a").paths
    (paths.generation(1) / "root.key").unlink()
    with pytest.raises(Refused, match="the key of no root"):
        replace(world, "b", paths.etcd, None)


def test_the_way_back_goes_on_with_the_next_signer(world):
    """It has heard of it, and not followed yet."""
    ready(world)
    roll_back(world)
    world.sync("b")
    move(world, "a", "b")
    record = files.load_signing_record(world.host("b"))
    assert record.direction is Direction.BACK


def test_the_signer_before_tells_no_more_how_far_it_is(world):
    start(world)
    advance(world)
    assert member.load_summary(world.host("a")) is not None
    world.sync("b")
    move(world, "a", "b")
    world.tend("a")
    assert member.load_summary(world.host("a")) is None
