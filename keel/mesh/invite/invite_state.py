"""An invite's state on the inviter, `invites/<id>.json`.

(I1) It goes from unused to claimed to spent, or from either open phase to cancelled. Nothing goes
     back, and a claim never changes hands.
(I2) Expiry follows from the inviter's clock at once, but is stored only while that clock is not in
     doubt: one that ran ahead ends nothing for good, and one that goes back opens nothing again.
(I3) The invite is kept for a day after its end, with its secret, so that a late joiner is told why
     it is refused.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from enum import StrEnum
from ipaddress import IPv6Address, IPv6Network

from msgspec import field

from keel.errors import Refused
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import InviteKeys, derive
from keel.record_types import StateRecord, replace
from keel.types import Capability, Endpoint, InviteId, MeshId, NodeName, Secret, SigningKey, WgKey

LIFE = timedelta(hours=24)
REMEMBERED = timedelta(hours=24)  # I3
MAX_OPEN = 16


class InvitePhase(StrEnum):
    UNUSED = "unused"
    CLAIMED = "claimed"
    SPENT = "spent"
    EXPIRED = "expired"
    CANCELLED = "cancelled"


OPEN = frozenset({InvitePhase.UNUSED, InvitePhase.CLAIMED})


class Claim(StateRecord, frozen=True, kw_only=True):
    """Who claimed an invite and what it was given; a repeated request gets exactly this again."""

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


class InviteState(StateRecord, frozen=True, kw_only=True):
    """`address` is the temporary one; `closed` is when the invite was spent or cancelled."""

    invite: InviteId
    secret: bytes
    address: IPv6Address
    made: datetime
    expires: datetime
    phase: InvitePhase = InvitePhase.UNUSED
    claim: Claim | None = None
    closed: datetime | None = None

    def __repr__(self) -> str:
        return f"InviteState({self.invite}, {self.phase})"  # without the secret

    @property
    def frozen(self) -> bool:
        return self.extra.get("bad_macs") == 10  # only the last release counts them, up to ten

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
    if sum(open_at(other, now) for other in others) >= MAX_OPEN:
        raise Refused(
            "invite-too-many",
            f"{MAX_OPEN} invites are open already",
            "look at `keel mesh invite --list`: `keel mesh invite --cancel ID` ends an unused one",
        )
    if not timedelta(seconds=1) <= life <= LIFE:
        raise Refused(
            "invite-life",
            "an invite lives between a second and 24 hours",
            "leave the life of the invite out, or give one of at most 24 hours",
        )
    keys = derive(secret, mesh=mesh, invite=invite, prefix=prefix)
    made = now.replace(microsecond=0)  # a token has whole seconds
    return InviteState(
        invite=invite,
        secret=secret.reveal(),
        address=keys.address,
        made=made,
        expires=(made + life).replace(microsecond=0),
    )


def find_invite(invites: Iterable[InviteState], prefix: str) -> InviteState:
    """The one invite whose ID starts with `prefix`."""
    matches = [state for state in invites if prefix and state.invite.startswith(prefix)]
    if not matches:
        text = f"no invite {prefix or '<none>'} is known here"
        raise Refused("invite-unknown", text, "look at `keel mesh invite --list`")
    if len(matches) > 1:
        ids = ", ".join(state.invite for state in matches)
        raise Refused(
            "invite-ambiguous",
            f"{prefix} is the start of several invites: {ids}",
            "give as much of the ID as only one has: `keel mesh invite --list` says what each is",
        )
    return matches[0]


def cancel_invite(invite: InviteState, now: datetime) -> InviteState:
    if not open_at(invite, now):
        raise Refused(
            "invite-closed",
            f"invite {invite.invite} is not open any more",
            "look at `keel mesh invite --list`; a member goes by `keel mesh leave` on itself",
        )
    return replace(invite, phase=InvitePhase.CANCELLED, closed=now)


def may_forget(invite: InviteState, now: datetime) -> bool:
    return now >= (invite.closed or invite.expires) + REMEMBERED


def claimed_members(invites: Iterable[InviteState], now: datetime) -> Mapping[IPv6Address, Claim]:
    """The joiners that have not confirmed yet, by their overlay address."""
    return {claim.address: claim for claim in open_claims(invites, now).values()}


def open_claims(invites: Iterable[InviteState], now: datetime) -> Mapping[InviteId, Claim]:
    return {state.invite: state.claim for state in invites if state.claim and open_at(state, now)}
