"""What this node has observed in its own files, units and interfaces. Pure."""

from collections.abc import Sequence
from datetime import datetime
from ipaddress import IPv4Network
from pathlib import Path

from msgspec import Struct

from keel.mesh.wireguard.bridge_survey import Bridges
from keel.values.types import SigningKey


class PrivateDirectory(Struct, frozen=True, kw_only=True):
    """A directory with keys or data."""

    path: Path
    mode: int
    owner: str
    proper_owner: str


class UnusableDisk(Struct, frozen=True, kw_only=True):
    directory: Path
    why: str
    remedy: str


class UnfinishedRestore(Struct, frozen=True, kw_only=True):
    record: Path
    text: str
    remedy: str


class NoKeyOutside(Struct, frozen=True, kw_only=True):
    """The mesh has no recovery key, or the key's file is still on the member that has made it."""

    why: str
    remedy: str


class RecoveryGap(Struct, frozen=True, kw_only=True):
    """Why the mesh's recovery key would not work on this node."""

    why: str
    remedy: str
    last_change: datetime
    """When the recovery files last changed, or this node joined. Fetching them takes some time."""
    is_root_uncopied: bool  # This signer has put a root in force whose key no other member has.


class LocalReport(Struct, frozen=True, kw_only=True):
    """The defaults describe a node without a fault."""

    time: datetime
    directories: Sequence[PrivateDirectory] = ()
    unusable_disk: UnusableDisk | None = None
    full_directory: Path | None = None  # A directory whose disk is full.
    low_directory: Path | None = None  # A directory whose disk has little free space.
    has_unproven_clone: bool = False
    """This node has noticed a running copy of itself, but the roster lacks the proof: two
    conflicting records that are signed with this node's key."""
    damaged_files: Sequence[tuple[str, str]] = ()  # The path, and what became of the file.
    failed_sync: tuple[str, str] | None = None  # The error, and its remedy.
    hosts_error: str | None = None
    heartbeat_error: str | None = None
    recovery_gap: RecoveryGap | None = None
    no_key_outside: NoKeyOutside | None = None

    is_joining: bool = False
    inviter: SigningKey | None = None  # Set only while a join is unfinished.
    unfinished_restore: UnfinishedRestore | None = None
    replacing: SigningKey | None = None  # The member whose `replace` has the consent of this node.

    has_saved_relay_table: bool = False  # in /etc/nftables.conf
    firewall_tables: Sequence[str] | None = None  # None if unknown, or if WireGuard is down.
    can_relay: bool = True
    is_proxy_down: bool = False
    bridges: Bridges | None = None  # None without `network.bridges`.
    ipv4_routes: Sequence[tuple[IPv4Network, str | None]] = ()
    """Each route's destination and interface. Empty if this node has no `network.ipv4_range`."""
