"""Changes to etcd's member list, when etcd accepts them, refuses them, or does not respond."""

from collections.abc import Callable
from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd.cluster import learner_plan, member_list
from keel.mesh.etcd.cluster.member_list import Members, NoQuorum
from keel.results.outcome import Waiting
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.growing import grow, off, three_voters, voters
from tests.flow.held import warned

NEW = IPv6Address("fd00::d")
OTHER = IPv6Address("fd00::e")
NOT_SHOWN = "etcd's member list does not show the change yet"


@given
@arranged
def world(scratch):
    made = three_voters(scratch)
    made.net.clock.sleep(10)
    return made


def host(world):
    return world.host("a")


def address(world, name):
    return world.loaded(name).address


def listed(world):
    found = member_list.read_list(host(world))
    assert isinstance(found, member_list.MemberList)
    return found.members


def id_of(world, name):
    found = member_list.by_address(listed(world), address(world, name))
    return found.id


Change = Callable[..., Members | Waiting]


def waits(world, change, whom):
    """Request the change. Return what the change is waiting for and why, or DONE."""
    found = change(host(world), whom, (), "the change")
    return (found.waiting_for, found.why) if isinstance(found, Waiting) else ("", "")


DONE = ("", "")


def test_a_learner_is_added_once_and_a_second_learner_waits(world):
    for _ in range(2):
        assert waits(world, member_list.add, OTHER) == DONE
        assert [one.address for one in listed(world) if one.learner] == [OTHER]
    assert waits(world, member_list.add, NEW) == ("the next attempt", learner_plan.ONE_AT_A_TIME)


def test_a_voter_that_counts_a_connected_peer_as_inactive_is_not_the_only_one_asked(world):
    world.etcd.processes["a"].inactive = frozenset({id_of(world, "b")})
    others = [address(world, name) for name in "bc"]
    assert waits(world, member_list.add, NEW) != DONE
    assert not isinstance(member_list.add(host(world), NEW, others, "the change"), Waiting)
    third = id_of(world, "c")
    assert waits(world, member_list.remove, third) != DONE
    assert not isinstance(member_list.remove(host(world), third, others, "the change"), Waiting)


@pytest.mark.simulated_hours
def test_if_every_voter_counts_a_peer_as_inactive_the_hinted_restart_helps(world):
    for name, peer in ("ab", "bc", "ca"):
        world.etcd.processes[name].inactive = frozenset({id_of(world, peer)})
    world.node("d", mode="cloud_advanced")
    world.join("d", world.invite("a"))
    world.timers(seconds=10, rounds=3)
    (warning,) = warned(world, "d")
    assert (warning["code"], voters(world)) == ("etcd-waits", "abc")
    assert "`systemctl restart etcd`" in warning["remedy"]
    world.net.nodes["b"].units.restart(UNIT)
    grow(world, *"abcd")


@pytest.mark.parametrize("late", [False, True], ids=["made", "not made"])
@pytest.mark.parametrize("kind", ["add_learner", "remove"])
def test_after_a_lost_response_the_list_decides_whether_the_change_was_made(world, kind, late):
    (world.etcd.lost_requests if late else world.etcd.lost_answers)[kind] = 1
    if kind == "remove":
        found = waits(world, member_list.remove, id_of(world, "c"))
    else:
        found = waits(world, member_list.add, NEW)
    assert found[0] == ("the next attempt" if late else "")


def test_while_a_voter_is_down_only_that_voter_can_be_removed(world):
    off(world, "c")
    unsteady = (
        "the next attempt",
        "etcd requires every voter to have been connected for five seconds",
    )
    assert waits(world, member_list.add, NEW) == unsteady
    assert waits(world, member_list.remove, id_of(world, "b")) == unsteady
    assert waits(world, member_list.remove, id_of(world, "c")) == DONE
    assert len(listed(world)) == 2


def test_no_change_is_requested_without_a_leader(world):
    for name in "bc":
        off(world, name)
    for change in (member_list.add, member_list.promote, member_list.remove):
        assert waits(world, change, 7) == ("the next attempt", "etcd on a has no leader")


def instead(world, act):
    """Make a's etcd call `act` when it is asked to remove a member."""
    at = world.net.nodes["a"].etcd_at

    class Other:
        def __getattr__(self, name):
            return getattr(at(LOCALHOST), name)

        def remove(self, member_id, *, timeout_seconds=20.0):
            act(member_id)

    world.net.nodes["a"].etcd_at = (  # type: ignore[assignment]
        lambda where: Other() if where == LOCALHOST else at(where)
    )


def test_a_change_waits_if_the_quorum_is_lost_before_the_list_is_read_again(world):
    gone, real = id_of(world, "c"), host(world).etcd_at(LOCALHOST)

    def dies(member_id):
        real.remove(member_id)
        off(world, "b")

    instead(world, dies)
    assert waits(world, member_list.remove, gone)[0] == "the next attempt"


def test_a_change_that_the_list_does_not_show_is_not_reported_as_done(world):
    instead(world, lambda _: None)
    found = waits(world, member_list.remove, id_of(world, "c"))
    assert found == ("the next attempt", NOT_SHOWN)


def test_a_learner_is_not_asked_for_the_list(world):
    world.etcd.catch_up_seconds = 600.0  # No pass promotes d during the test.
    world.admit("d")
    world.net.clock.sleep(2)
    found = member_list.read_list(world.host("d"))
    assert found == NoQuorum(why="etcd on d is only a learner")


def test_another_member_is_asked_if_the_local_etcd_is_down(world):
    world.net.nodes["a"].units.stop(UNIT)
    world.net.clock.sleep(20)
    assert isinstance(member_list.read_list(host(world)), NoQuorum)
    found = member_list.read_list(host(world), (address(world, "b"),))
    assert isinstance(found, member_list.MemberList)
    assert found.at == address(world, "b")
    mine = member_list.by_address(found.members, address(world, "a"))
    left = member_list.remove(host(world), mine.id, (found.at,), "the change")
    assert not isinstance(left, Waiting)


def test_every_member_finds_the_leader_for_a_promotion(world):
    leader = next(
        name
        for name, process in world.etcd.processes.items()
        if process.member == process.cluster.leader
    )
    for name in "abc":
        seen = member_list.read_list(world.host(name))
        assert isinstance(seen, member_list.MemberList)
        assert seen.leader_at == address(world, leader)


def test_only_a_learner_that_has_caught_up_is_promoted(world):
    waits(world, member_list.add, NEW)
    (learner,) = (one for one in listed(world) if one.learner)
    assert "has not caught up" in waits(world, member_list.promote, learner.id)[1]
    assert waits(world, member_list.promote, id_of(world, "b")) == DONE
    assert waits(world, member_list.promote, 7)[0] == "the next attempt"
