"""window.json: the one change to the network that waits for its confirmation.

The file overrides the rest of the state: its subject is no peer, its settings are in force. To undo
the change is to delete the file. To confirm it is to write its result into the state first. So a
command that dies leaves nothing half done. keel.mesh.wireguard.commit_confirm does both.

Witnesses are the members that answered a full-size ping just before. More than half of them have to
answer again. Without witnesses, or if an SSH session is affected, only the operator confirms.
"""

from collections.abc import Collection
from datetime import datetime, timedelta
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address, IPv6Network

from keel.record_types import StateRecord
from keel.spec.model import Spec
from keel.types import Endpoint, Nonce, SigningKey

WINDOW_SECONDS = 120.0
"""Long enough for a new SSH session over a bad link and one command typed into it."""


Sessions = Collection[IPv4Address | IPv6Address]  # the remote ends of sshd's connections


class Means(StrEnum):
    REMOVAL = "removal"  # by right, for all members
    VOTE = "vote"  # a block on this node, and one vote
    BLOCK = "block"  # on this node only


class Settings(StateRecord, frozen=True, kw_only=True):
    """Empty `endpoints` mean this host's own addresses. A member's `interface` never changes."""

    port: int
    mtu: int
    endpoints: tuple[Endpoint, ...] = ()
    interface: str | None = None


def settings_of(spec: Spec) -> Settings:
    wanted = spec.network.wireguard
    return Settings(
        port=wanted.port, mtu=wanted.mtu, endpoints=wanted.endpoints, interface=wanted.interface
    )


class PeerRemoval(StateRecord, frozen=True, kw_only=True):
    subject: SigningKey
    name: str
    address: IPv6Address
    means: Means


class SettingsChange(StateRecord, frozen=True, kw_only=True):
    before: Settings
    after: Settings


Change = PeerRemoval | SettingsChange


class PendingChange(StateRecord, frozen=True, kw_only=True):
    """`why` is the reason that only the operator can confirm, or empty if the members can."""

    id: Nonce
    opened: datetime
    ends: datetime
    why: str
    witnesses: tuple[SigningKey, ...]
    removing: PeerRemoval | None = None
    resetting: SettingsChange | None = None
    stage: str | None = None  # only the last release writes it: armed, confirmed or undoing

    def __post_init__(self) -> None:
        if (self.removing is None) == (self.resetting is None):
            raise ValueError("a window is for one change")

    @property
    def change(self) -> Change:
        change = self.removing or self.resetting
        assert change is not None  # noqa: S101  # see __post_init__
        return change


def begin(
    change: Change,
    *,
    id: Nonce,
    now: datetime,
    witnesses: Collection[SigningKey],
    sessions: Sessions,
    prefix: IPv6Network,
) -> PendingChange:
    return PendingChange(
        id=id,
        opened=now,
        ends=now + timedelta(seconds=WINDOW_SECONDS),
        why=_why_operator_confirms(change, witnesses, sessions, prefix),
        witnesses=tuple(sorted(witnesses)),
        removing=change if isinstance(change, PeerRemoval) else None,
        resetting=None if isinstance(change, PeerRemoval) else change,
    )


def suffices(pending: PendingChange, answered: Collection[SigningKey]) -> bool:
    return 2 * len(set(pending.witnesses) & set(answered)) > len(pending.witnesses)


def describe(pending: PendingChange) -> str:
    match pending.change:
        case PeerRemoval(name=name):
            return f"the removal of {name}"
        case SettingsChange(before=before, after=after):
            return f"the change of {' and '.join(differences(before, after))}"


def differences(before: Settings, after: Settings) -> tuple[str, ...]:
    names = ("port", "mtu", "endpoints")
    return tuple(name for name in names if getattr(before, name) != getattr(after, name))


def _why_operator_confirms(
    change: Change, witnesses: Collection[SigningKey], sessions: Sessions, prefix: IPv6Network
) -> str:
    if isinstance(change, PeerRemoval):
        touched = change.address in sessions
    else:
        touched = any(remote in prefix for remote in sessions)
    if touched:
        return "an SSH session to this node goes over what it changes"
    return "" if witnesses else "no member answered just before"
