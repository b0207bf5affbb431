"""The roster reaches all members despite offline members and lost messages.

A record is never deleted because another member lacks it.
"""

import hashlib

import pytest

from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.lifecycle import trust
from keel.mesh.membership import dsse
from keel.mesh.node import store
from keel.results.errors import PeerError, Refused
from tests.earlier_release import store_vote
from tests.flow.arranged import given
from tests.flow.lifecycle.unusual_joins_kit import three_members_and_one_outside
from tests.raises import raises

world = given(three_members_and_one_outside)


def names(world, name):
    return sorted(member.display for member in world.loaded(name).view.members)


def test_a_record_that_was_stored_as_an_unknown_kind_is_still_read(world):
    """A release stores a record of an unknown kind under the hash of all its bytes."""
    place, before = world.host("a").paths.roster, world.loaded("a")
    (name, raw), *_ = before.roster.raws.items()
    (place / name).rename(place / hashlib.sha256(raw).hexdigest())
    assert world.loaded("a").view == before.view


def test_a_merge_keeps_records_that_arrived_after_the_node_was_loaded(world):
    """A handler works with a node that was loaded before the handler took the lock."""
    host, stale = world.host("a"), world.loaded("a")
    with store.locked(host):
        for name in "bc":
            store.sign_removal(host, stale, world.loaded(name).key)
    assert len(world.loaded("a").view.removed) == 2


def test_a_record_that_is_signed_during_a_sync_is_sent_by_that_sync(world):
    """systemd starts no second sync while one is running."""
    b = world.net.nodes["b"]
    answer = b.handler

    def and_a_signs(path, source, body):
        reply, b.handler = answer(path, source, body), answer
        store_vote(world, "a", "c")
        return reply

    b.handler = and_a_signs
    world.sync("a")
    assert world.agree("abc")


# --- lost, repeated and late messages


@pytest.mark.parametrize("path", ["/v1/join", "/v1/hello", "/v1/roster"])
@pytest.mark.parametrize("what", ["request", "reply"])
def test_a_join_succeeds_despite_one_lost_message(world, what, path):
    token = world.invite("a")
    world.net.lose(what, path=path)  # type: ignore[arg-type]
    world.join("d", token)
    world.settle()
    world.timers()
    (claim,) = [i.claim for i in load_invites(world.host("a")) if i.invite == token.invite]
    assert claim.address == world.loaded("d").address
    assert names(world, "d") == list("abcd")
    assert world.agree("abcd")


@pytest.mark.parametrize(
    ("path", "what"),
    [
        ("/v1/join", "request"),
        ("/v1/join", "reply"),
        ("/v1/hello", "request"),
        ("/v1/hello", "reply"),
    ],
)
def test_a_join_that_timed_out_succeeds_when_it_is_run_again(world, path, what):
    token = world.invite("a")
    world.net.lose(what, source="d", path=path, count=999)  # type: ignore[arg-type]
    with pytest.raises(PeerError) as caught:
        world.join("d", token)
    assert caught.value.exit == 4
    begun = _seed(world, "d", token.mesh)
    world.net.losses.clear()
    world.join("d", token)
    world.settle()
    world.timers()
    assert world.net.nodes["d"].paths.signing_key.read_bytes() == begun
    assert world.agree("abcd")


def _seed(world, name, mesh):
    paths = world.net.nodes[name].paths
    pending = paths.pending_joins / mesh / "signing.key"
    return (pending if pending.exists() else paths.signing_key).read_bytes()


@pytest.mark.parametrize("inviter", ["a", "b"])
def test_a_node_with_an_expired_claim_joins_again_with_the_same_key(world, inviter):
    token = world.invite("a")
    world.net.lose("request", source="d", path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        world.join("d", token)
    address = world.loaded("d").address
    assert address in world.peers("a")
    world.net.clock.sleep(24 * 3600)
    world.timers("a")
    world.net.losses.clear()
    assert address not in world.peers("a")
    assert names(world, "a") == ["a", "b", "c"]
    with raises(Refused, "join-expired"):
        world.join("d", token)
    joined = world.join("d", world.invite(inviter))
    world.settle()
    world.timers()
    assert joined.node.address == address
    assert world.agree("abcd")
    assert names(world, "c") == list("abcd")


def test_a_member_whose_inviter_forgot_it_is_taken_back_with_the_same_address(world):
    """a is restored from an old backup that has no records of b."""
    address = world.loaded("b").address
    host = world.host("a")
    node = world.loaded("a")
    for record, entry in node.roster.entries.items():
        if b'"b"' in dsse.decode(entry.raw, max_bytes=len(entry.raw)).payload or (
            entry.signer == world.loaded("b").key
        ):
            host.files.remove(host.paths.roster / record)
    world.up("a")
    assert names(world, "a") == ["a", "c"]
    joined = world.join("b", world.invite("a"))
    world.settle()
    world.timers()
    assert joined.node.address == address
    assert names(world, "a") == ["a", "b", "c"]
    assert world.agree("abc")


def test_a_token_of_its_own_mesh_changes_nothing_on_a_member(world):
    before = world.loaded("b").view
    token = world.invite("a")
    assert world.join("b", token).inviter.display == "a"
    assert world.loaded("b").view == before
    (state,) = [i for i in load_invites(world.host("a")) if i.invite == token.invite]
    assert state.phase is InvitePhase.UNUSED


# --- spreading


@pytest.mark.parametrize("down", ["a", "b", "c"])
def test_a_join_reaches_all_members_and_an_offline_member_later(world, down):
    inviter = "b" if down == "a" else "a"
    token = world.invite(inviter)
    world.net.nodes[down].power_off()
    world.join("d", token)
    world.settle()
    up = [name for name in "abcd" if name != down]
    world.timers(*up)
    assert world.agree(up)
    world.boot(down)
    world.settle()
    world.timers()
    assert world.agree("abcd")
    assert names(world, down) == list("abcd")
    for name in "abcd":
        others = {world.loaded(other).address for other in "abcd" if other != name}
        assert others <= world.peers(name)


# --- leaving


@pytest.mark.parametrize("away", [None, "c"])
def test_a_member_that_left_is_removed_on_all_other_members(world, away):
    address, mesh = world.loaded("b").address, world.loaded("b").mesh
    if away is not None:
        world.net.nodes[away].power_off()
    left = world.leave("b")
    assert left.not_told == (() if away is None else (away,))
    world.settle()
    if away is not None:
        world.boot(away)
    world.timers("a", "c")
    for name in "ac":
        assert names(world, name) == ["a", "c"]
        assert address not in world.peers(name)
    assert world.net.nodes["b"].wireguard.devices == {}
    assert list(world.net.nodes["b"].paths.left.glob(f"{mesh}-*/mesh/signing.key"))
    world.admit("b")
    world.timers()
    assert names(world, "c") == ["a", "b", "c"]
    assert world.loaded("b").address != address


def test_the_mesh_continues_after_the_founder_leaves(world):
    world.leave("a")
    world.settle()
    world.timers("b", "c")
    assert names(world, "b") == names(world, "c") == ["b", "c"]
    world.admit("d", "b")
    world.timers("b", "c", "d")
    assert names(world, "c") == ["b", "c", "d"]


# --- trust


def test_added_and_dropped_trust_roots_are_published(world):
    def origin():
        return {row["name"]: row["root"] for row in trust.listing(world.host("b"))}

    assert origin() == {"a": "joined", "c": "none"}
    world.trust("b", "c")
    world.trust("b", "c")
    world.timers()
    assert origin() == {"a": "joined", "c": "operator"}
    b, c = world.loaded("b").key, world.loaded("c").key
    for name in "abc":
        told = world.loaded(name).view.by_key(b)
        assert told.roots == (c,)
    trust.change(world.host("b"), world.spec("b"), "c", add=False)
    trust.change(world.host("b"), world.spec("b"), "a", add=False)
    world.timers()
    assert origin() == {"a": "none", "c": "none"}
    told = world.loaded("a").view.by_key(b)
    assert told.roots == ()
    assert names(world, "b") == ["a", "b", "c"]


@pytest.mark.parametrize(("whom", "rule"), [("b", "trust-self"), ("nobody", "member-unknown")])
def test_trust_refuses_this_node_and_unknown_names(world, whom, rule):
    with raises(Refused, rule):
        world.trust("b", whom)
