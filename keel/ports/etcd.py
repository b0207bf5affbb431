"""The API of a running etcd, and the records that it returns."""

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from ipaddress import IPv6Address
from pathlib import Path
from typing import Protocol
from urllib.parse import urlsplit

from msgspec import Struct

PEER_PORT = 2380
CLIENT_PORT = 2379
BRIDGE_PORT = 4782
"""keel's proxy receives the clients from an IPv6 bridge here (keel.mesh.node.etcd_proxy)."""

DataHash = tuple[int, int, int]
"""The revision, the compacted revision and the hash. keel only compares these values."""


def address_of_url(url: str) -> IPv6Address | None:
    """The IPv6 address in a URL. keel compares addresses, because URLs have many spellings."""
    try:
        return IPv6Address(urlsplit(url).hostname or "")
    except ValueError:
        return None


class Alarm(StrEnum):
    """Each member's status lists the alarms of all members."""

    FULL = "NOSPACE"  # a database reached the quota: writes that add data are refused
    CORRUPT = "CORRUPT"
    """A member's data differs. All writes are refused, even after that member is removed."""


RaisedAlarms = tuple[tuple[int, Alarm], ...]
"""Each alarm, after the ID of the member that it concerns."""


class EtcdMember(Struct, frozen=True, kw_only=True):
    """A member as etcd lists it. A member that has never started has no name and no client URLs."""

    id: int
    name: str = ""
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    learner: bool = False

    @property
    def address(self) -> IPv6Address | None:
        return address_of_url(self.peer_urls[0]) if self.peer_urls else None


class EtcdStatus(Struct, frozen=True, kw_only=True):
    """The status of one etcd. Reading the status needs no quorum.

    `members` is the linearizable member list, which GatewayClient.look adds. It is None without a
    leader, on a learner, and after a timeout. `errors` are etcd's texts, whose format differs
    between its releases. `alarms` has the alarms among them, each with its member's ID.
    """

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
    alarms: RaisedAlarms = ()


class KeyCount(Struct, frozen=True, kw_only=True):
    revision: int
    count: int


class KeyValue(Struct, frozen=True, kw_only=True):
    """`lease` is 0 for a key that has no lease."""

    key: bytes
    value: bytes = b""
    lease: int = 0


class StoredKey(KeyValue, frozen=True, kw_only=True):
    """A key as one write has left it. `version` counts the writes since the key's creation."""

    mod_revision: int = 0
    version: int = 0


class KeyRead(Struct, frozen=True, kw_only=True):
    """A key, with the newest term and revision of the member that has read it."""

    found: StoredKey | None
    cluster_id: int
    term: int
    revision: int


class KeyPage(Struct, frozen=True, kw_only=True):
    """The first keys of a range, and the number of keys in the whole range."""

    keys: tuple[KeyValue, ...]
    count: int


class LogSyncs(Struct, frozen=True, kw_only=True):
    """How often etcd has synced its log to the disk, and how often that took over half a second."""

    total: int = 0
    slow: int = 0


class Transfers(Struct, frozen=True, kw_only=True):
    """What an etcd exchanges with the other members, which are named by their IDs."""

    sends_to: frozenset[int] = frozenset()  # It is sending its whole database to these.
    receives_from: frozenset[int] = frozenset()  # It is receiving a whole database from these.
    received_bytes: Mapping[int, int] = {}  # since its start
    db_used_bytes: int = 0
    has_leader: bool = False


class EtcdApi(Protocol):
    """One member's etcd. Every failure raises EtcdError. A change that failed with a timeout may
    still be committed."""

    def status(self, *, credential: Path | None = None, timeout_seconds: float = ...) -> EtcdStatus:
        """`credential` is a PEM file with a certificate and a key, to use instead of keel's own."""

    def look(self, *, timeout_seconds: float = ...) -> EtcdStatus:
        """Return the status, with the members if this etcd is a voter and has a leader."""

    def members(self, *, timeout_seconds: float = ...) -> tuple[EtcdMember, ...]:
        """The members, read through the leader."""

    def listed(self, *, timeout_seconds: float = ...) -> tuple[EtcdMember, ...]:
        """This etcd's own copy of the member list. It needs no quorum, and may be stale."""

    def peer_port_members(self, *, timeout_seconds: float = ...) -> tuple[EtcdMember, ...]:
        """The same from the peer port, which also responds on a learner and during the start."""

    def commit_noop(self, *, timeout_seconds: float = ...) -> None:
        """Add an entry that changes nothing to the log, and wait until this voter applies it."""

    def add_learner(self, peer_url: str) -> EtcdMember: ...

    def promote(self, member_id: int) -> None: ...

    def remove(self, member_id: int) -> None: ...

    def move_leader(self, member_id: int) -> None:
        """Transfer the leadership to that voter. Only the leader accepts this call."""

    def raise_corruption_alarm(self, member_id: int) -> None: ...

    def disarm(self, member_id: int, alarm: Alarm = Alarm.CORRUPT) -> None:
        """Clear a member's alarm, if it is raised."""

    def compact(self, revision: int, *, timeout_seconds: float = ...) -> None: ...

    def defragment(self, *, timeout_seconds: float = ...) -> None: ...

    def data_hash(self, *, revision: int = 0, timeout_seconds: float = ...) -> DataHash:
        """The hash of this member's keys and values. Revision 0 is the newest."""

    def quota(self, *, timeout_seconds: float = ...) -> int | None:
        """The limit of the database's size in bytes, or None if there is no limit."""

    def log_syncs(self, *, timeout_seconds: float) -> LogSyncs:
        """The counts since etcd's start."""

    def transfers(self, *, timeout_seconds: float = ...) -> Transfers:
        """At ::1, this also works during etcd's start."""

    def count_keys(self, *, revision: int = 0, local: bool = False) -> KeyCount:
        """Revision 0 is the newest. The count is read through the leader unless `local`."""

    def read_key(self, key: bytes, *, revision: int = 0, timeout_seconds: float) -> KeyRead:
        """Revision 0 is the newest. The key is read through the leader."""

    def read_range(self, start: bytes, end: bytes, *, limit: int, revision: int) -> KeyPage:
        """Up to `limit` keys from `start` to before `end`, from this member's own data."""

    def write_keys(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """Write and delete keys in one transaction."""

    def rehearse_write(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """Fail if `write_keys` would exceed one of etcd's limits. No key is changed."""

    def create_keys(self, puts: Sequence[KeyValue], *, rehearse: bool = False) -> None:
        """In one transaction, write each key that does not exist. `rehearse` only checks limits."""

    def grant_lease(self, lease: int, seconds: int) -> None: ...

    def renew_lease(self, lease: int, *, timeout_seconds: float) -> frozenset[bytes] | None:
        """Restart the lease's TTL, and return its keys. None if the lease does not exist."""

    def had_leader(self, *, timeout_seconds: float = ...) -> bool:
        """Whether this etcd has ever seen a leader."""

    def served(self, *, timeout_seconds: float = ...) -> tuple[bytes, bytes]:
        """The unverified certificates (DER) of the client port and of the peer port."""

    def accepts(self, *, timeout_seconds: float = ...) -> frozenset[bytes]:
        """The names (DER) of the CAs that the running etcd accepts on both ports."""

    def peer_port_accepts(self, *, timeout_seconds: float = ...) -> frozenset[bytes]:
        """The same for the peer port alone, which also responds while etcd waits for a quorum."""


EtcdAt = Callable[[IPv6Address], EtcdApi]
"""Returns the etcd of the member with that overlay address. ::1 is this node's own etcd."""
