"""The inviter's disk is restored from a backup in which a closed invite is still open."""

import shutil

import pytest

from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.node import catch_up, self_record, store
from keel.results.errors import KeelError, Refused
from tests.fakes.effects import Crash
from tests.flow.arranged import arranged, given
from tests.flow.growing import three_voters
from tests.flow.threats.threats_kit import run
from tests.flow.world import World


@given
@arranged
def world(scratch):
    """a's disk was copied after a had invited c, and before c joined."""
    world = World(scratch)
    world.mesh("ab", spare="cd", mode="cloud")
    world.tokens["c"] = world.invite("a")
    back_up(world)
    world.join("c", world.tokens["c"])
    world.settle()
    world.timers()
    return world


@given
@arranged
def invited(scratch):
    """a has invited c. No member runs etcd, so no disk counter is counted."""
    world = World(scratch)
    world.mesh("ab", spare="cd", mode="cloud")
    world.tokens["c"] = world.invite("a")
    world.timers()
    return world


voters = given(three_voters)

DISK, MEMORY = "var/lib/keel", "run/keel"


def back_up(world):
    for place in (DISK, MEMORY):
        state = world.net.nodes["a"].root / place
        shutil.copytree(state, state.with_name("yesterday"))


def put_back(world, *places):
    for place in places:
        state = world.net.nodes["a"].root / place
        shutil.rmtree(state)
        shutil.copytree(state.with_name("yesterday"), state)


def restore_inviter(world):
    world.net.nodes["a"].power_off()
    put_back(world, DISK)
    world.boot("a")


def cancel(world):
    run(world, "a", f"mesh invite --cancel {world.tokens['c'].invite}")
    world.settle()


def phase(world, token=None):
    wanted = (token or world.tokens["c"]).invite
    return next(one.phase for one in load_invites(world.host("a")) if one.invite == wanted)


def claim(world):
    """c gets its admission, and a is killed when c confirms."""
    a = world.net.nodes["a"]
    serve = a.handler

    def serve_and_kill(path, source, body):
        if phase(world) is InvitePhase.CLAIMED:
            raise Crash
        return serve(path, source, body)

    a.handler = serve_and_kill
    with pytest.raises(KeelError):
        world.join("c", world.tokens["c"])
    a.handler = serve
    a.new_life()
    assert phase(world) is InvitePhase.CLAIMED


def refused(world, name):
    with pytest.raises(Refused) as caught:
        world.join(name, world.tokens["c"])
    return caught.value


def test_it_lets_nobody_else_in(world):
    restore_inviter(world)
    assert InvitePhase.UNUSED in {one.phase for one in load_invites(world.host("a"))}
    world.settle()
    refusal = refused(world, "d")
    assert refusal.rule == "join-spent"
    assert refusal.summary().endswith("already used by node c")


def test_a_restored_inviter_refuses_older_invites_until_it_has_caught_up(world):
    world.net.partition("a", "bc")
    restore_inviter(world)
    world.settle()
    assert refused(world, "d").rule == "join-behind"
    world.join("d", world.invite("a"))
    world.net.heal()
    world.timers("a")
    assert {one.name for one in world.loaded("a").view.members} == {*"abcd"}


def test_the_node_that_used_the_invite_stays_a_member(world):
    restore_inviter(world)
    world.settle()
    world.join("c", world.tokens["c"])
    world.timers()
    assert world.agree("abc")


def test_a_cancelled_invite_is_cancelled_again_and_a_new_invite_works(invited):
    back_up(invited)
    cancel(invited)
    restore_inviter(invited)
    assert phase(invited) is InvitePhase.UNUSED
    invited.settle()
    assert phase(invited) is InvitePhase.CANCELLED
    assert refused(invited, "c").rule == "join-cancelled"
    token = invited.invite("a")
    invited.timers()
    invited.join("d", token)


@pytest.mark.parametrize("places", [(DISK,), (DISK, MEMORY)])
def test_a_restore_without_a_boot_admits_nobody_before_the_next_sync(invited, places):
    back_up(invited)
    cancel(invited)
    put_back(invited, *places)
    assert phase(invited) is InvitePhase.UNUSED
    assert refused(invited, "c").rule == "join-cancelled"


@pytest.mark.parametrize("places", [(DISK,), (DISK, MEMORY)])
def test_the_sync_finds_a_restore_without_a_boot(invited, places):
    back_up(invited)
    cancel(invited)
    put_back(invited, *places)
    invited.timers("a")
    assert phase(invited) is InvitePhase.CANCELLED


def test_a_cancellation_during_an_outage_leaves_its_proof_after_the_outage(invited):
    invited.net.partition("a", "b")
    invited.timers("a")
    assert catch_up.is_behind(invited.host("a"))
    back_up(invited)
    cancel(invited)
    invited.net.heal()
    invited.timers("a")
    restore_inviter(invited)
    invited.settle()
    assert phase(invited) is InvitePhase.CANCELLED


def test_neither_a_boot_nor_another_cancellation_closes_an_invite(invited):
    other = invited.invite("a")
    cancel(invited)
    invited.net.nodes["a"].power_off()
    invited.boot("a")
    invited.timers()
    invited.join("d", other)


def test_a_cancelled_claim_is_not_confirmed_before_the_first_sync(invited):
    claim(invited)
    back_up(invited)
    cancel(invited)
    invited.net.clock.sleep(5)
    restore_inviter(invited)
    with pytest.raises(KeelError):
        invited.join("c", invited.tokens["c"])
    assert phase(invited) is InvitePhase.CANCELLED


def test_a_claim_that_became_a_member_after_the_backup_is_not_removed(invited):
    claim(invited)
    back_up(invited)
    invited.join("c", invited.tokens["c"])
    invited.settle()
    invited.net.nodes["a"].power_off()
    invited.boot("a")
    invited.timers()
    restore_inviter(invited)
    invited.timers()
    assert phase(invited) is InvitePhase.CANCELLED
    assert {one.name for one in invited.loaded("b").view.members} == {*"abc"}


def test_a_proof_that_is_already_stored_cancels_only_the_invites_of_earlier_boots(voters):
    """The start guard stores a member's copy of the self record, outside any exchange."""
    voters.tokens["c"] = voters.invite("a")
    back_up(voters)
    voters.net.clock.sleep(3600)
    voters.timers()
    proof = self_record.newest(voters.loaded("a"))
    voters.net.nodes["a"].power_off()
    put_back(voters, DISK)
    store.merge_into(voters.host("a"), voters.loaded("a"), [proof])
    voters.net.partition("a", "bc")
    voters.boot("a")
    voters.settle()
    later = voters.invite("a")
    voters.timers("a")
    assert (phase(voters), phase(voters, later)) == (InvitePhase.CANCELLED, InvitePhase.UNUSED)
