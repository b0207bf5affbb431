"""The records of etcd's gateway, and the states of etcd's data on this machine."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from enum import StrEnum
from ipaddress import IPv6Address
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, TypeAlias

from msgspec import Struct

from keel.ports.etcdids import address_of_url
from keel.record_types import public_record

if TYPE_CHECKING:
    from keel.mesh.etcdclient import GatewayClient


@public_record
class EtcdMember:
    """A member as etcd lists it; one that never started has no name and no client URLs."""

    id: int
    name: str = ""
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    learner: bool = False

    @property
    def address(self) -> IPv6Address | None:
        return address_of_url(self.peer_urls[0]) if self.peer_urls else None


@public_record
class EtcdStatus:
    """One etcd's own status, which needs no quorum. `members` is the linearizable list that
    GatewayClient.look adds: None without a leader, on a learner, or after a timeout."""

    member_id: int
    cluster_id: int
    leader: int
    raft_term: int
    raft_index: int
    applied_index: int
    learner: bool
    db_size_bytes: int
    version: str
    errors: tuple[str, ...]
    members: tuple[EtcdMember, ...] | None = None
    db_used_bytes: int = 0  # the size that a defragmentation would leave


class KeyCount(Struct, frozen=True, kw_only=True):
    revision: int
    count: int


class KeyValue(Struct, frozen=True, kw_only=True):
    """`lease` is 0 for a key without one."""

    key: bytes
    value: bytes = b""
    lease: int = 0


class KeyPage(Struct, frozen=True, kw_only=True):
    """The first keys of a range, and the number of keys in the whole range."""

    keys: tuple[KeyValue, ...]
    count: int


class SnapshotContent(Protocol):
    """The keys and leases of an open snapshot file."""

    verified: bool
    """False for a database without a checksum."""

    def __len__(self) -> int:
        """The number of keys."""

    def __iter__(self) -> Iterator[KeyValue]:
        """Every key, in order."""

    def lease_seconds(self, lease: int) -> int:
        """The TTL that the lease was granted with."""


DataHash = tuple[int, int, int]  # only compared: revision, compacted revision, hash
EtcdApi: TypeAlias = "GatewayClient"
EtcdAt: TypeAlias = "Callable[[IPv6Address], GatewayClient]"
"""The gateway of the member with that overlay address; ::1 is this node's own."""

OpenSnapshot: TypeAlias = "Callable[[Path, Path], AbstractContextManager[SnapshotContent]]"
"""Opens a snapshot file, which messages call by the second path. Refused if the file is bad."""

OpenMember: TypeAlias = "Callable[[Path], AbstractContextManager[GatewayClient]]"
"""Runs a private etcd as the only member over a copy of a voter's data. It answers once the
committed log is applied to the database, which is kept."""


class StrayMember(StrEnum):
    """What is in the data directory of Debian's own unit."""

    NONE = "none"
    MARKED = "marked"
    """keel-overlay-etcd found it empty, stopped it and marked it as etcd-server's own."""
    FOREIGN = "foreign"  # somebody else's data: never touched


class DataState(StrEnum):
    """What is in the data directory of keel's etcd."""

    ABSENT = "absent"
    EMPTY = "empty"
    NO_LOG = "no-log"  # files but no WAL: etcd would start as a new member
    PRESENT = "present"


class ForeignEtcd(StrEnum):
    """An etcd on a member that is not keel's."""

    NONE = "none"
    STRAY = "stray"  # data in Debian's own place that nobody marked
    DATA = "data"  # data in keel's own place, of no formation that this member knows
    RUNNING = "running"  # etcd.service runs, and not with keel's files
