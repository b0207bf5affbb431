"""The state of an invite on the inviter, which is stored in `invites/<id>.json`.

Invariants:
* An invite goes from unused to claimed to spent. An unused or claimed invite can also be cancelled,
  or expire. No step is ever reversed, and a claim never passes to another key.
* The inviter's clock decides whether an invite has expired. The expiry is stored only while that
  clock is trustworthy. So a clock that runs ahead closes no invite permanently, and a clock that
  goes back does not reopen a closed invite.
* A closed invite and its secret are kept for one day, so that a node that comes too late learns why
  it is refused.
* At most MAX_OPEN invites are open at the same time.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from enum import StrEnum
from ipaddress import IPv6Address, IPv6Network

from msgspec import field

from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import InviteKeys, derive
from keel.results.errors import Refused
from keel.values.record_types import StateRecord, replace
from keel.values.types import (
    Capability,
    Endpoint,
    InviteId,
    MeshId,
    NodeName,
    Secret,
    SigningKey,
    WgKey,
)

LIFE = timedelta(hours=24)
REMEMBERED = timedelta(hours=24)  # A node that comes too late still learns why it is refused.
MAX_OPEN = 16


class InvitePhase(StrEnum):
    UNUSED = "unused"
    CLAIMED = "claimed"
    SPENT = "spent"
    EXPIRED = "expired"
    CANCELLED = "cancelled"


OPEN = frozenset({InvitePhase.UNUSED, InvitePhase.CLAIMED})


class Claim(StateRecord, frozen=True, kw_only=True):
    """The node that claimed an invite, and the answer that it gets to every repeated request."""

    ed25519: SigningKey
    wireguard: WgKey
    name: NodeName
    address: IPv6Address
    capability: Capability
    time: datetime
    admission: bytes
    endpoints: tuple[Endpoint, ...] = ()
    enrolment: bytes | None = None
    etcd: EtcdPart = field(default_factory=EtcdPart)
    chain: tuple[bytes, ...] | None = None
    """The node's earlier admissions (keel.mesh.lifecycle.join_confirmation)."""


class Successor(StateRecord, frozen=True, kw_only=True):
    """Marks an invite of `keel mesh replace`. The new node gets `name`, whatever it asks for."""

    name: NodeName
    replaces: SigningKey
    typed: tuple[str, ...]
    """All arguments of the command, by which it recognizes that it is run again."""
    namesakes: tuple[SigningKey, ...] | None = None
    """The other dead members of that name, such as an earlier successor."""
    others: tuple[SigningKey, ...] | None = None
    """The command's dead members of other names, which may get their invites only later."""

    @property
    def predecessors(self) -> tuple[SigningKey, ...]:
        return self.replaces, *(self.namesakes or ())


class InviteState(StateRecord, frozen=True, kw_only=True):
    """`address` is the invite's temporary address. `closed` is when the invite was closed."""

    invite: InviteId
    secret: bytes
    address: IPv6Address
    made: datetime
    expires: datetime
    phase: InvitePhase = InvitePhase.UNUSED
    claim: Claim | None = None
    closed: datetime | None = None
    successor: Successor | None = None
    member: SigningKey | None = None
    """The only key that may use the invite (keel.mesh.lifecycle.reconnect)."""
    token: str | None = None
    """Kept only with a `successor` or a `member`, so that the same command can print it again."""
    connect_to: Endpoint | None = None
    """The new node's endpoint, from `keel mesh accept`. It applies while the invite is open."""

    def __repr__(self) -> str:
        return f"InviteState({self.invite}, {self.phase})"  # without the secret

    def keys(self, mesh: MeshId, prefix: IPv6Network) -> InviteKeys:
        return derive(Secret(self.secret), mesh=mesh, invite=self.invite, prefix=prefix)


def open_at(invite: InviteState, now: datetime) -> bool:
    return invite.phase in OPEN and now < invite.expires


def new_invite(
    others: Iterable[InviteState],
    *,
    invite: InviteId,
    secret: Secret,
    mesh: MeshId,
    prefix: IPv6Network,
    now: datetime,
    life: timedelta = LIFE,
) -> InviteState:
    refuse_too_many(others, now, count=1)
    if not timedelta(seconds=1) <= life <= LIFE:
        raise Refused(
            "invite-life",
            "the lifetime of an invite must be between 1 second and 24 hours",
            "give a lifetime such as `--life 30m`, or omit --life for 24 hours",
        )
    keys = derive(secret, mesh=mesh, invite=invite, prefix=prefix)
    made = now.replace(microsecond=0)  # a token stores whole seconds
    return InviteState(
        invite=invite,
        secret=secret.reveal(),
        address=keys.address,
        made=made,
        expires=(made + life).replace(microsecond=0),
    )


def refuse_too_many(others: Iterable[InviteState], now: datetime, *, count: int) -> None:
    if sum(open_at(other, now) for other in others) + count > MAX_OPEN:
        raise Refused(
            "invite-too-many",
            f"this node cannot have more than {MAX_OPEN} open invites",
            "find an unused invite with `keel mesh invite --list`, and cancel it with"
            " `keel mesh invite --cancel ID`",
        )


def find_invite(invites: Iterable[InviteState], prefix: str) -> InviteState:
    """Return the only invite whose ID starts with `prefix`, or raise Refused."""
    matches = [state for state in invites if prefix and state.invite.startswith(prefix)]
    if not matches:
        text = f"this node has no invite whose ID starts with {prefix or '<none>'}"
        remedy = "run `keel mesh invite --list` on the member that created the invite"
        raise Refused("invite-unknown", text, remedy)
    if len(matches) > 1:
        ids = ", ".join(state.invite for state in matches)
        raise Refused(
            "invite-ambiguous",
            f"several invite IDs start with {prefix}: {ids}",
            "give more characters of the ID. `keel mesh invite --list` shows all invites",
        )
    return matches[0]


def cancel_invite(invite: InviteState, now: datetime) -> InviteState:
    if not open_at(invite, now):
        raise Refused(
            "invite-closed",
            f"invite {invite.invite} is already used, expired or cancelled",
            "run `keel mesh invite --list` to see its state. To remove a node that has joined, run"
            " `keel mesh leave` on that node",
        )
    return replace(invite, phase=InvitePhase.CANCELLED, closed=now)


def may_forget(invite: InviteState, now: datetime) -> bool:
    return now >= (invite.closed or invite.expires) + REMEMBERED


def claimed_members(invites: Iterable[InviteState], now: datetime) -> Mapping[IPv6Address, Claim]:
    """Return the claims of the nodes that have not confirmed their join, by overlay address."""
    return {claim.address: claim for claim in open_claims(invites, now).values()}


def open_claims(invites: Iterable[InviteState], now: datetime) -> Mapping[InviteId, Claim]:
    return {state.invite: state.claim for state in invites if state.claim and open_at(state, now)}


def open_successors(invites: Iterable[InviteState], now: datetime) -> dict[NodeName, InviteState]:
    """Return the open invites of `keel mesh replace`, by the name of the new node."""
    return {one.successor.name: one for one in invites if one.successor and open_at(one, now)}
