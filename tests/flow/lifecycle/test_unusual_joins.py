"""Joins that are interrupted, repeated, discarded or answered wrongly."""

from datetime import timedelta

import pytest

from keel.mesh.invite import messages
from keel.mesh.invite.files import load_pending_join
from keel.mesh.invite.invite_state import InvitePhase, derive
from keel.mesh.invite.token import parse_token
from keel.mesh.lifecycle import invite_cancellation, inviter, joiner
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.node import last_pass, store
from keel.mesh.wireguard import tunnel
from keel.ports import Deadline
from keel.results.errors import KeelError, LockHeld, PeerError, Refused
from keel.results.outcome import Done
from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.faults.kill import tolerate
from tests.flow.lifecycle.unusual_joins_kit import three_members_and_one_outside
from tests.flow.world import World
from tests.raises import raises

MINUTE = 60.0


world = given(three_members_and_one_outside)


def unconfirmed(world, token):
    """Let d receive the inviter's answer, and lose d's confirmation."""
    world.net.lose("request", source="d", path="/v1/hello", count=9999)
    with pytest.raises(PeerError):
        world.join("d", token)


def asked(world, path, source):
    return sum((one.path, one.source) == (path, source) for one in world.net.exchanges)


def test_a_join_that_crashed_after_the_answer_does_not_repeat_its_request(world):
    token = world.invite("a")
    victim = world.net.nodes["d"]
    victim.effects.crash_on = lambda text: "mesh/.genesis" in text
    assert victim.dies(lambda: world.join("d", token))
    victim.new_life()
    before = asked(world, "/v1/join", "d")
    world.join("d", token)
    world.settle()
    world.timers()
    assert asked(world, "/v1/join", "d") == before
    assert world.agree("abcd")


def test_an_unfinished_join_can_be_discarded(world):
    world.net.cut("a", "d")
    with pytest.raises(PeerError):
        world.join("d", world.invite("a"))
    host, spec = world.host("d"), world.spec("d")
    (begun,) = host.files.names(host.paths.pending_joins)
    assert joiner.discard_pending(host, spec).value == (begun,)
    assert host.files.names(host.paths.pending_joins) == ()
    assert joiner.discard_pending(host, spec).changed == ()


def test_discarding_an_interrupted_join_removes_its_interface(world):
    victim = world.net.nodes["d"]
    victim.effects.crash_on = lambda text: text.startswith("post ") and text.endswith("/v1/join")
    assert victim.dies(lambda: world.join("d", world.invite("a")))
    victim.new_life()
    host, spec = world.host("d"), world.spec("d")
    assert host.wireguard.show("keel0") is not None
    joiner.discard_pending(host, spec)
    assert host.wireguard.show("keel0") is None


def test_the_handshake_of_an_interrupted_join_does_not_change_the_next_hint(world):
    """A killed join leaves its interface behind, with the time of the last handshake."""
    token, victim = world.invite("a"), world.net.nodes["d"]
    world.net.lose("reply", path="/v1/join", count=99)
    posts = iter(range(9))
    victim.effects.crash_on = lambda text: text.endswith("/v1/join") and next(posts) == 1
    assert victim.dies(lambda: world.join("d", token))
    victim.new_life()
    world.net.losses.clear()
    world.net.clock.sleep(5)
    world.net.cut("a", "d")
    with pytest.raises(PeerError) as caught:
        world.join("d", token)
    assert caught.value.remedy().startswith("check that this node can reach the inviter's UDP")


def a_cut(world):
    world.net.cut("a", "d")


def a_lost_confirmation(world):
    world.net.lose("request", source="d", path="/v1/hello", count=9999)


def repair_network(world):
    world.net.heal()
    world.net.losses.clear()


@pytest.mark.parametrize("fault", [a_cut, a_lost_confirmation])
@pytest.mark.parametrize(("seconds", "joins"), [(40.0, True), (75.0, False)])
def test_a_join_waits_one_minute_for_its_inviter(world, fault, seconds, joins):
    token = world.invite("a")
    fault(world)
    world.net.clock.after(seconds, lambda: repair_network(world))
    refused = tolerate(lambda: world.join("d", token))
    assert (refused is None) is joins
    world.net.clock.sleep(30.0)
    world.join("d", token)
    assert world.agree("ad")


def test_discarding_a_join_on_a_member_keeps_the_interface(world):
    unconfirmed(world, world.invite("a"))
    host = world.host("d")
    joiner.discard_pending(host, world.spec("d"))
    assert host.wireguard.show("keel0") is not None


def test_a_join_can_be_discarded_while_a_foreign_interface_has_the_name(world):
    host, spec = world.host("d"), world.spec("d")
    world.net.nodes["d"].wireguard.taken.add("keel0")
    with raises(Refused, "interface-taken"):
        world.join("d", world.invite("a"))
    assert len(joiner.discard_pending(host, spec).value) == 1


def test_a_node_refuses_its_own_invite_which_stays_open(world):
    token = world.invite("a")
    with raises(Refused, "join-own-invite"):
        world.join("a", token)
    world.join("d", token)
    assert world.agree("ad")


def test_a_join_that_is_finished_by_a_second_command_says_that_it_joined(world):
    token = world.invite("a")
    unconfirmed(world, token)
    world.net.losses.clear()
    done = world.joined("d", token)
    assert done.changed == (f"member/{done.value.node.address} joined",)
    assert world.joined("d", token).changed == ()


@pytest.mark.parametrize("command", ["create", "join"])
def test_a_new_member_with_a_long_uptime_does_not_report_a_missed_tend(world, command):
    """The machine has a long uptime, and the command is killed before it starts the timers."""
    world.node("e")
    world.net.clock.sleep(86400.0)
    victim = world.net.nodes["e"]
    victim.effects.crash_on = lambda text: text.startswith("enable ")
    run = {"create": lambda: world.create("e"), "join": lambda: world.join("e", world.invite("a"))}
    assert victim.dies(run[command])
    victim.new_life()
    assert store.load(world.host("e")) is not None
    assert last_pass.silent_seconds(world.host("e")) is None


def test_a_join_that_the_sync_confirms_first_is_still_reported_as_a_join(world):
    """The sync timer can run as soon as the node is a member, before the command has finished."""
    token = world.invite("a")
    victim, synced = world.net.nodes["d"], list[str]()

    def sync_before(text):
        if text.startswith("enable ") and not synced:
            synced.append(text)
            world.sync("d")
        return False

    victim.effects.crash_on = sync_before
    done = world.joined("d", token)
    assert synced
    assert done.changed == (f"member/{done.value.node.address} joined",)
    assert load_pending_join(victim.host, token.mesh) is None
    assert world.agree("ad")


def test_an_unconfirmed_join_is_reported_by_the_sync_and_unknown_to_other_members(world):
    unconfirmed(world, world.invite("a"))
    world.sync("d")
    assert "This node's join is not confirmed yet" in "\n".join(world.net.nodes["d"].console.said)
    assert {one.name for one in world.loaded("b").view.members} == {"a", "b", "c"}
    assert not world.agree("ad")


def test_an_unconfirmed_join_is_refused_after_its_inviter_has_left(world):
    unconfirmed(world, world.invite("b"))
    world.leave("b")
    host, node = world.host("d"), world.loaded("d")
    with store.locked(host):
        store.merge_into(host, node, world.loaded("a").roster.raws.values())
    with raises(Refused, "inviter-removed"):
        world.sync("d")


def test_a_member_survives_the_token_of_an_inviter_that_has_missed_its_removal(world):
    world.net.partition("ab", "c")
    assert typed(world, "a", "mesh remove c")[0] == 0
    world.net.heal()
    with raises(Refused, "inviter-removed"):
        world.join("b", world.invite("c"))
    assert load_pending_join(world.host("b"), world.loaded("b").mesh) is None
    assert world.sync("b").value.reached == ("a",)


def test_a_token_of_a_member_that_left_gets_no_response(world):
    token = world.invite("b")
    world.leave("b")
    world.timers("a", "c")
    before = world.loaded("c").view
    with raises(PeerError, "no-answer"):
        world.join("c", token)
    assert world.loaded("c").view == before
    assert isinstance(world.sync("c"), Done)
    assert load_pending_join(world.host("c"), token.mesh) is None


def test_a_refusal_by_another_inviter_keeps_the_pending_confirmation(world):
    first = world.invite("a")
    unconfirmed(world, first)
    other = world.make_invite("b")
    invite_cancellation.cancel(world.host("b"), world.spec("b"), other.state.invite)
    world.net.losses.clear()
    with pytest.raises(Refused):
        world.join("d", parse_token(other.token.reveal().decode()))
    world.sync("d")
    world.timers()
    assert world.agree("abcd")


def answering(world, token, change):
    """Make a apply `change` to its answers to joins before it signs them."""
    node = world.net.nodes["a"]
    honest = node.handler
    keys = derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix_of(token.mesh))

    def handler(path, source, body):
        reply = honest(path, source, body)  # type: ignore[arg-type]
        if path != "/v1/join":
            return reply
        assert isinstance(reply, tuple)
        admitted = messages.open_answer(reply[1], keys, inviter=token.inviter, request=body)
        pair, now = world.loaded("a").identity.signing, world.net.clock.now()
        changed = change(admitted)
        return 200, messages.seal_answer(changed, body, keys, pair, mesh=token.mesh, now=now)

    node.handler = handler


@pytest.mark.parametrize("reason", ["wrong-genesis", "not-admitted"])
def test_an_answer_for_another_mesh_or_another_key_is_rejected(world, tmp_path, reason):
    token = world.invite("a")
    other = World(tmp_path / "other")
    other.node("x", mode="cloud")
    foreign = other.create("x").roster.founding.raw
    told = next(iter(world.loaded("a").roster.raws.values()))
    answering(
        world,
        token,
        lambda admitted: (
            replace(admitted, genesis=foreign)
            if reason == "wrong-genesis"
            else replace(admitted, admission=told)
        ),
    )
    with raises(PeerError, reason):
        world.join("d", token)
    assert store.load(world.host("d")) is None


# --- the inviter's side


def waits(world, token, *, seconds):
    host = world.host("a")
    return inviter.wait_until_spent(host, token.invite, Deadline.after(host.clock, seconds))


def test_waiting_for_an_invite_returns_when_the_invite_is_used(world):
    token = world.invite("a")
    world.net.clock.after(MINUTE, lambda: world.join("d", token))
    state = waits(world, token, seconds=10 * MINUTE)
    assert state.phase is InvitePhase.SPENT  # type: ignore[attr-defined]


def test_waiting_for_an_invite_times_out_if_no_node_joins(world):
    token = world.invite("a")
    with raises(PeerError, "not-joined-yet"):
        waits(world, token, seconds=MINUTE)


def test_waiting_for_an_invite_fails_when_the_invite_expires(world):
    token = world.invite("a", life=timedelta(minutes=10))
    with raises(PeerError, "invite-lapsed"):
        waits(world, token, seconds=60 * MINUTE)


# --- names, handlers and peers


def test_a_path_that_the_channel_does_not_have_is_not_found(world):
    status, _ = world.net.nodes["a"].handler("/v1/nothing", world.loaded("b").address, b"")
    assert status == 404


def test_the_peers_of_a_missing_interface_are_set_when_it_is_brought_up(world):
    world.net.nodes["a"].wireguard.devices.clear()
    tunnel.update_peers(world.host("a"), world.spec("a"), world.loaded("a"))
    world.up("a")
    assert len(world.peers("a")) >= 2


DURING = {
    "the same join": lambda world, token: world.join("d", token),
    "a leave": lambda world, _: world.leave("d"),
    "a discard": lambda world, _: joiner.discard_pending(world.host("d"), world.spec("d")),
}


@pytest.mark.parametrize("name", DURING)
def test_a_command_that_would_disturb_a_running_join_is_refused(world, name):
    """The second command runs on d while a is answering the join."""
    token = world.invite("a")
    honest = world.net.nodes["a"].handler
    told: list[KeelError | None] = []

    def slow(path, source, body):
        if path == "/v1/join" and not told:
            told.append(tolerate(lambda: DURING[name](world, token)))
        return honest(path, source, body)

    world.net.nodes["a"].handler = slow
    world.join("d", token)
    world.settle()
    assert isinstance(told[0], LockHeld)
    assert world.loaded("a").address in world.peers("d")
    world.sync("d")
    assert world.agree("abcd")
