"""window.json: the network change that waits for its confirmation, and the rules for it. Pure.

keel.mesh.wireguard.commit_confirm makes, confirms and undoes the change.

Invariants:
* The file overrides the rest of the state. The member that is being removed has no peer, and the
  new settings are in force. So deleting the file undoes the change, wherever a command died.
* (P1) The witnesses are the members that responded to a full-size ping just before the change. The
  member that is being removed is not a witness. More than half of them must respond again.
* Only the operator can confirm a change that has no witnesses, or that affects an SSH session. A
  removal affects the sessions from that member. New settings affect all sessions in the mesh, and
  those from the old and the new IPv4 range.
"""

from collections.abc import Collection
from datetime import datetime, timedelta
from enum import StrEnum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from keel.mesh.membership.majority import is_majority
from keel.spec.model import Spec
from keel.values.record_types import StateRecord
from keel.values.types import Endpoint, Nonce, SigningKey, parse_interface, parse_ipv4_range

WINDOW_SECONDS = 120.0
"""This is long enough to open a new SSH session over a bad link, and to run one command."""

ACCESS_SETTINGS = ("ipv4_range", "bridges")  # These are not in the section `wireguard`.

Sessions = Collection[IPv4Address | IPv6Address]  # The remote addresses of sshd's connections.


class Means(StrEnum):
    REMOVAL = "removal"  # The removal counts for all members.
    VOTE = "vote"  # Like BLOCK. Only a stored change has this value (keel.formats.old_formats).
    BLOCK = "block"  # Only this node blocks the member.


class Settings(StateRecord, frozen=True, kw_only=True):
    """Without endpoints, this host's own addresses count. A member's `interface` never changes."""

    port: int
    mtu: int
    endpoints: tuple[Endpoint, ...] = ()
    host_names: tuple[str, ...] | None = None  # the endpoints of the form HOST-NAME:PORT, if any
    interface: str | None = None
    ipv4_range: IPv4Network | None = None
    bridges: tuple[str, ...] | None = None

    def __post_init__(self) -> None:
        if self.ipv4_range:
            parse_ipv4_range(str(self.ipv4_range))
        for name in self.bridges or ():
            parse_interface(name)


def settings_of(spec: Spec) -> Settings:
    wanted = spec.network.wireguard
    return Settings(
        port=wanted.port,
        mtu=wanted.mtu,
        endpoints=wanted.endpoints,
        host_names=wanted.host_names or None,
        interface=wanted.interface,
        ipv4_range=spec.network.ipv4_range,
        bridges=spec.network.bridges or None,
    )


class PeerRemoval(StateRecord, frozen=True, kw_only=True):
    subject: SigningKey
    name: str
    address: IPv6Address
    means: Means
    record: bytes | None = None
    """A removal that the recovery key has signed. The confirmation has no access to that key."""
    endpoint: Endpoint | None = None
    """Where the member gets its removal (keel.mesh.lifecycle.removal_notice)."""


class SettingsChange(StateRecord, frozen=True, kw_only=True):
    before: Settings
    after: Settings


Change = PeerRemoval | SettingsChange


class PendingChange(StateRecord, frozen=True, kw_only=True):
    """`why` says why only the operator can confirm the change. It is empty if the members can."""

    id: Nonce
    opened: datetime
    ends: datetime
    why: str
    witnesses: tuple[SigningKey, ...]
    removing: PeerRemoval | None = None
    resetting: SettingsChange | None = None

    def __post_init__(self) -> None:
        if (self.removing is None) == (self.resetting is None):
            raise ValueError("expected either `removing` or `resetting`")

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
    """Whether enough witnesses have responded to confirm the change (P1)."""
    return is_majority(len(set(pending.witnesses) & set(answered)), of=len(pending.witnesses))


def describe(pending: PendingChange) -> str:
    """Return a noun phrase for the change, such as "the removal of b"."""
    match pending.change:
        case PeerRemoval(name=name):
            return f"the removal of {name}"
        case SettingsChange(before=before, after=after):
            names = differences(before, after)
            parts = [f"network.{name}" for name in names if name in ACCESS_SETTINGS]
            if others := " and ".join(name for name in names if name not in ACCESS_SETTINGS):
                parts.insert(0, f"the WireGuard {others.replace('mtu', 'MTU')}")
            return f"the change of {' and '.join(parts)}"


def differences(before: Settings, after: Settings) -> tuple[str, ...]:
    differs = {
        "port": before.port != after.port,
        "mtu": before.mtu != after.mtu,
        "endpoints": all_endpoints(before) != all_endpoints(after),
        "ipv4_range": before.ipv4_range != after.ipv4_range,
        "bridges": before.bridges != after.bridges,
    }
    return tuple(name for name in differs if differs[name])


def all_endpoints(settings: Settings) -> tuple[str, ...]:
    """Return the entries of the setting `endpoints`: the host names, and then the addresses."""
    return (*(settings.host_names or ()), *map(str, settings.endpoints))


def _why_operator_confirms(
    change: Change, witnesses: Collection[SigningKey], sessions: Sessions, prefix: IPv6Network
) -> str:
    if isinstance(change, PeerRemoval):
        touched = change.address in sessions
    else:
        networks = (prefix, change.before.ipv4_range, change.after.ipv4_range)
        touched = any(remote in each for each in networks if each for remote in sessions)
    if touched:
        return "the change affects an SSH session to this node"
    return "" if witnesses else "no other member was reachable to test the change"
