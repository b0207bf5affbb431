"""Harmful messages with valid signatures, from a member or an inviter, do not harm other
members."""

import base64
from datetime import UTC, datetime
from ipaddress import IPv4Address

import pytest

from keel.cli import status
from keel.formats import codec
from keel.mesh.channel import exchange, messages, rpc
from keel.mesh.channel.exchange import JOIN_PATH, RosterAnswer, RosterRequest
from keel.mesh.channel.messages import Message, Reply
from keel.mesh.channel.refusals import Refusal
from keel.mesh.invite import messages as join_messages
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.token import derive
from keel.mesh.membership import dsse, members, roster
from keel.mesh.membership.trust_store import with_block
from keel.mesh.node import store
from keel.mesh.reach.relay_addresses import is_relayed
from keel.results.errors import PeerError, Refused
from keel.results.rule_names import JOIN_KEY_REMOVED
from keel.values.types import Endpoint
from tests.flow.arranged import given
from tests.flow.held import says, status_json
from tests.flow.network.pending_change_kit import three_members
from tests.raises import raises

SILENT_SECONDS = 3600.0


world = given(three_members)


def tell(world, teller, listener, *records):
    """Send the records from `teller` to `listener`, without storing them on `teller`."""
    node = world.loaded(teller)
    member = members.find(node.view, listener)
    ask = RosterRequest(digest=roster.digest(node.roster), records=records)
    rpc.call(world.host(teller), node, member, exchange.ROSTER, ask, RosterAnswer)


def inside(world):
    return Endpoint(host=world.loaded("a").address, port=51820)


NOWHERE = {
    "this machine": Endpoint(host=IPv4Address("127.0.0.1"), port=22),
    "everybody": Endpoint(host=IPv4Address("224.0.0.1"), port=53),
    "no address": Endpoint(host=IPv4Address("0.0.0.0"), port=53),
}


@pytest.mark.parametrize(
    "endpoint",
    [pytest.param(None, id="inside the mesh")]
    + [pytest.param(value, id=name) for name, value in NOWHERE.items()],
)
def test_unusable_endpoints_are_skipped_and_do_not_stop_the_sync(world, endpoint):
    bad = endpoint or inside(world)
    good = world.net.nodes["b"].endpoint(51820)
    also_bad, also_good = Endpoint(host=bad.host, port=7), Endpoint(host=good.host, port=9)
    tell(world, "b", "a", says(world, "b", endpoints=(bad, also_bad, good, also_good)))
    world.net.nodes["b"].power_off()
    tried = set()
    world.net.clock.sleep(SILENT_SECONDS)
    world.sync("a")
    for _ in range(12):
        world.find_paths("a", seconds=1)
        tried.add(peer_of(world, "a", "b"))
    assert {each for each in tried if not is_relayed(each)} == {good, also_good}
    assert world.loaded("c").address in world.peers("a")


def peer_of(world, at, name):
    (device,) = world.net.nodes[at].wireguard.devices.values()
    wireguard = world.loaded(name).identity.wireguard.public
    return device.peers[wireguard].endpoint


def test_a_blocked_member_is_rejected_while_its_peer_still_exists(world):
    host, node = world.host("a"), world.loaded("a")
    tell(world, "b", "a")
    blocked = with_block(node.trust, world.loaded("b").key, why="", now=host.clock.now())
    store.save_trust(host, blocked)
    with raises(PeerError, "channel-source"):
        tell(world, "b", "a")
    tell(world, "c", "a")


def test_a_joiner_cannot_use_the_wireguard_key_of_its_invite(world):
    joiner = world.node("d", mode="cloud")
    token = world.invite("a")
    _take_key_of_invite(world, joiner, token.invite)
    with raises(Refused, "join-wireguard-key"):
        world.join("d", token)


def test_a_member_that_changes_to_the_key_of_an_invite_does_not_stop_the_sync(world):
    joiner = world.node("d", mode="cloud")
    token = world.invite("a")
    world.join("d", token)
    world.settle()
    wireguard = _take_key_of_invite(world, joiner, token.invite)
    with pytest.raises(PeerError):  # a switches to the new key before it responds
        tell(world, "d", "a", says(world, "d", wireguard=wireguard))
    world.sync("a")
    assert world.loaded("d").address in world.peers("a")
    assert world.loaded("c").address in world.peers("a")


def _take_key_of_invite(world, joiner, invite):
    """Give the joiner the WireGuard key that is derived from the token. Return the public key."""
    node = world.loaded("a")
    (state,) = (i for i in load_invites(world.host("a")) if i.invite == invite)
    pair = state.keys(node.mesh, node.prefix).pair
    pending = joiner.paths.pending_join(node.mesh)
    joiner.host.files.make_dir(pending)
    private = base64.b64encode(pair.private.reveal()) + b"\n"
    joiner.host.files.write(pending / "wireguard.key", private)
    return pair.public


def test_a_machine_with_very_many_addresses_joins_and_syncs(world):
    node = world.node("d", mode="cloud")
    first = node.machine.hosts[0]
    node.machine.hosts = (
        first,
        *(Endpoint(host=IPv4Address(f"198.51.100.{n}"), port=first.port) for n in range(1, 40)),
    )
    world.admit("d")
    world.sync("d")
    assert world.loaded("d").address in world.peers("a")


def answers(world, name, *, body, time):
    """Make the member send this signed response to every request."""
    node = world.loaded(name)

    def handle(path, source, raw):
        asked = codec.loads(Message, dsse.decode(raw, max_bytes=1 << 20).payload, max_bytes=1 << 20)
        reply = Reply(
            mesh=asked.mesh,
            sender=asked.receiver,
            receiver=asked.sender,
            kind=asked.kind,
            time=time or world.net.clock.now(),
            request=messages.message_hash(raw),
            body=body,
        )
        return 200, dsse.encode(dsse.seal(messages.REPLY_KIND, reply, node.identity.signing))

    world.net.nodes[name].handler = handle


def hello(**changes):
    return {"digest": "0" * 32, "etcd": "none", **changes}


YEAR_1 = datetime(1, 1, 1, tzinfo=UTC)
YEAR_9999 = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
ANSWERS: dict[str, tuple[dict[str, object], datetime | None]] = {
    "a silence that no clock holds": (hello(tend_silent_seconds=10**19), None),
    "a silence of three thousand years": (hello(tend_silent_seconds=10**11), None),
    "a silence to come": (hello(tend_silent_seconds=-1), None),
    "words that steer a terminal": (hello(digest="\x1b[2J", etcd="\x1b[2J"), None),
    "words that are no text": (hello(digest="\ud800", etcd="\ud800"), None),
    "the first moment": (hello(), YEAR_1),
    "the last moment": (hello(), YEAR_9999),
    "another kind's answer": ({"records": [], "have": [], "digest": ""}, None),
    "hashes of nothing": ({"digest": "0", "have": ["ab" * 32] * 4096}, None),
    "records of nothing": ({"digest": "0", "records": ["", "AA==", "e30="] * 999}, None),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_whatever_a_member_answers_the_others_look_and_sync(world, name):
    body, time = ANSWERS[name]
    answers(world, "b", body=body, time=time)
    before = roster.digest(world.loaded("a").roster)
    shown = status.status.run(world.host("a"), check=False, long=True).text
    assert all(char.isprintable() or char == "\n" for char in shown)
    world.sync("a")
    assert roster.digest(world.loaded("a").roster) == before
    assert {m["name"]: m["state"] for m in status_json(world.host("a"))["members"]}["c"] == "up"


def test_a_member_that_dawdles_and_has_always_more_to_tell_holds_no_pass_up(world):
    more = [f"{n:064x}" for n in range(300)]
    answers(world, "b", body={"digest": "0", "have": more}, time=None)
    world.net.delay("a", "b", 14.0)
    began = world.net.clock.monotonic()
    world.sync("a")
    assert world.net.clock.monotonic() - began < 120


@pytest.mark.simulated_hours
def test_one_members_claim_of_a_removal_does_not_stop_a_voter(fresh):
    fresh.cluster("abc")
    token = fresh.invite("c")
    keys = derive(
        token.secret, mesh=token.mesh, invite=token.invite, prefix=fresh.loaded("c").prefix
    )

    def lies(path, source, body):
        if path != JOIN_PATH:
            return 500, b""
        refusal = Refusal(rule=JOIN_KEY_REMOVED, text="it was removed", remedy="leave")
        pair, now = fresh.loaded("c").identity.signing, fresh.net.clock.now()
        return 200, join_messages.seal_answer(refusal, body, keys, pair, mesh=token.mesh, now=now)

    fresh.net.nodes["c"].handler = lies
    with raises(Refused, JOIN_KEY_REMOVED):
        fresh.join("b", token)
    fresh.tend("b")
    assert fresh.host("b").units.state("etcd.service").active == "active"
    fresh.timers("b")
    assert not fresh.loaded("b").is_removed
