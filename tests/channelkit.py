"""Factories for tokens, invites, requests and messages with fixed keys and times."""

import hashlib
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address
from types import SimpleNamespace

from msgspec import Struct

from keel.mesh.channel.messages import MESSAGE_KIND, Message
from keel.mesh.invite.invite_state import Claim, InvitePhase, InviteState, new_invite
from keel.mesh.invite.messages import JoinRequest, seal_request
from keel.mesh.invite.token import EtcdHint, InviteKeys, Token, derive
from keel.mesh.membership import dsse
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.membership.key_pairs import SigningPair, WgPair, signing_pair, wg_pair
from keel.mesh.membership.members import View
from keel.values import record_types
from keel.values.types import (
    Capability,
    Endpoint,
    Fingerprint,
    InviteId,
    MeshId,
    NodeName,
    Nonce,
    Secret,
)

NOW = datetime(2026, 5, 4, 12, 0, 0, tzinfo=UTC)
MESH = MeshId("00112233445566778899aabbccddeeff")
PREFIX = prefix_of(MESH)
SECRET = Secret(bytes(range(32)))
INVITE = InviteId("a0a1a2a3a4a5a6a7a8a9aaabacadaeaf")
CLAIMED_ADDRESS = IPv6Address("fd12:3456:789a::77")


def seed(label: str) -> Secret:
    return Secret(hashlib.sha256(label.encode()).digest())


def pair(label: str) -> SigningPair:
    return signing_pair(seed(label))


def wg(label: str) -> WgPair:
    return wg_pair(seed("wg " + label))


def nonce(label: object) -> Nonce:
    return Nonce(hashlib.sha256(f"nonce {label}".encode()).hexdigest()[:32])


INVITER = pair("inviter")
JOINER = pair("joiner")
OTHER = pair("other")

TOKEN = Token(
    mesh=MESH,
    invite=INVITE,
    secret=SECRET,
    inviter=INVITER.public,
    wireguard=wg("inviter").public,
    address=IPv6Address("fd12:3456:789a::1"),
    expires=NOW + timedelta(hours=24),
    endpoints=(Endpoint.parse("203.0.113.7:51820"), Endpoint.parse("[2001:db8::7]:51821")),
    etcd=EtcdHint.FORMS,
    root=Fingerprint("5f" * 32),
    holder=NodeName("alpha"),
)


def keys_of(invite: InviteState) -> InviteKeys:
    return invite.keys(MESH, PREFIX)


KEYS = derive(SECRET, mesh=MESH, invite=INVITE, prefix=PREFIX)


def invite(number: int = 0, *, now: datetime = NOW) -> InviteState:
    """Return an unused invite. Number 0 is the invite of the token."""
    ident = INVITE if number == 0 else InviteId(f"{number:032x}")
    secret = SECRET if number == 0 else seed(f"secret {number}")
    return new_invite((), invite=ident, secret=secret, mesh=MESH, prefix=PREFIX, now=now)


def claim(key: SigningPair = JOINER, *, name: str = "delta") -> Claim:
    return Claim(
        ed25519=key.public,
        wireguard=wg(name).public,
        name=NodeName(name),
        address=CLAIMED_ADDRESS,
        capability=Capability.NONE,
        time=NOW,
        admission=b"the admission",
    )


def claimed(number: int = 0, key: SigningPair = JOINER, *, name: str = "delta") -> InviteState:
    return record_types.replace(
        invite(number), phase=InvitePhase.CLAIMED, claim=claim(key, name=name)
    )


def join_view(name="alpha", key=INVITER.public, wireguard="inviter", removed=()) -> View:
    member = SimpleNamespace(key=key, names={name}, wireguard=wg(wireguard).public)
    member.admission = SimpleNamespace(name=name, time=0)
    member.ipv4_range = None
    return View(members=(member,), removed=dict.fromkeys(removed, ()), warnings=())


def request(key: SigningPair = JOINER, **changes: object) -> JoinRequest:
    made = JoinRequest(
        mesh=MESH,
        invite=INVITE,
        nonce=nonce("request"),
        ed25519=key.public,
        wireguard=wg("delta").public,
        name=NodeName("delta"),
        capability=Capability.NONE,
        time=NOW,
        endpoints=(Endpoint.parse("198.51.100.4:51820"),),
    )
    return record_types.replace(made, **changes)  # type: ignore[arg-type]


def sealed(
    made: JoinRequest | None = None, key: SigningPair = JOINER, keys: InviteKeys = KEYS
) -> bytes:
    return seal_request(made or request(key), keys, key)


class Greeting(Struct, frozen=True, kw_only=True):
    """A body for tests."""

    word: str
    number: int = 0


SERVES = {"hello": Greeting, "roster": Greeting}
ME = INVITER
PEER = pair("peer")
MY_ADDRESS = IPv6Address("fd12:3456:789a::1")
PEER_ADDRESS = IPv6Address("fd12:3456:789a::2")


def message(key: SigningPair = PEER, **changes: object) -> Message:
    made = Message(
        mesh=MESH,
        sender=key.public,
        receiver=ME.public,
        kind="hello",
        time=NOW,
        nonce=nonce("message"),
        body={"word": "hi"},
    )
    return record_types.replace(made, **changes)  # type: ignore[arg-type]


def sealed_message(key: SigningPair = PEER, **changes: object) -> bytes:
    return dsse.encode(dsse.seal(MESSAGE_KIND, message(key, **changes), key))
