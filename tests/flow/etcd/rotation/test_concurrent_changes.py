"""Commands and failures that occur while the signer asks the members for their progress."""

import pytest

from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.rotation.phases import Action, RotationPhase
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import Direction
from keel.mesh.recovery import signer_escrow
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import drop_old, roll_back, start, until
from tests.flow.etcd.signer.move_and_replace_kit import export, gone, move, replace, signers
from tests.flow.growing import three_in_a_cluster

pytestmark = pytest.mark.simulated_hours
world = given(three_in_a_cluster)


def idle(_):
    """No rotation has started."""


def ready(world):
    """Advance until the signer's next pass would switch to the new root."""
    start(world)
    for _ in range(30):
        if signer.fetch_status(world.host("a"), world.loaded("a")).action is Action.SWITCH:
            return
        world.sync("a")
        for name in "bc":
            world.tend(name)
            world.kicks.clear()  # a member that is done would start a pass on the signer
        member.follow(State(world.host("a"), world.loaded("a")))
        signer_escrow.maintain(State(world.host("a")))  # The new root signs only once it is copied.
    raise AssertionError("the members did not follow")


def switched(world):
    start(world)
    until(world, RotationPhase.SWITCHED)


def advance(world):
    signer.advance(State(world.host("a"), world.loaded("a")))


def hand_over(world):
    move(world, "a", "b")


def while_asked(world, act):
    """Run `act` when b receives its next request. The returned list then gets the record of a."""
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
def test_a_concurrent_decision_is_not_overwritten(world, before, first, then):
    before(world)
    decided = while_asked(world, then)
    if first is advance:
        first(world)
    else:
        with pytest.raises(Refused, match="changed while this command was running"):
            first(world)
    assert decided == [files.load_signing_record(world.host("a"))]
    assert len(signers(world, "abc")) == 1


def test_without_a_leader_the_rotation_waits_for_etcd_s_member_list(world):
    """A rollback can still start."""
    ready(world)
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    roll_back(world)
    standing = signer.fetch_status(world.host("a"), world.loaded("a"))
    assert standing.phase is RotationPhase.ROLLING_BACK
    assert [one.waiting_for for one in standing.waiting] == ["etcd's member list"]


def test_a_signer_that_runs_no_etcd_still_waits_for_the_members(world):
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


def test_an_export_from_before_the_rotation_starts_a_rollback(world):
    older = export(world)
    ready(world)
    gone(world)
    replace(world, "b", older)
    record = files.load_signing_record(world.host("b"))
    assert (record.signs, record.direction) == (1, Direction.BACK)


def test_a_successor_does_not_sign_with_the_new_root_before_the_switch(world):
    """The signer's disk has only the key of the new root, which some members may not trust yet."""
    ready(world)
    gone(world)
    paths = world.host("a").paths
    (paths.generation(1) / "root.key").unlink()
    with pytest.raises(Refused, match="no key of a root that b can sign with"):
        replace(world, "b", paths.etcd, None)


def test_a_rollback_continues_on_the_next_signer(world):
    """The next signer has received the rollback's record, but has not applied it yet."""
    ready(world)
    roll_back(world)
    world.sync("b")
    move(world, "a", "b")
    record = files.load_signing_record(world.host("b"))
    assert record.direction is Direction.BACK


def test_the_previous_signer_stops_reporting_the_rotation(world):
    start(world)
    advance(world)
    assert member.load_summary(world.host("a")) is not None
    world.sync("b")
    move(world, "a", "b")
    world.tend("a")
    assert member.load_summary(world.host("a")) is None
