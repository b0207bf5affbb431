"""Requests and answers of /v1/etcd for `keel mesh etcd form`."""

from datetime import datetime
from ipaddress import IPv6Address

from msgspec import Struct

from keel.ports.local_etcd import ForeignEtcd
from keel.values.types import Capability, Fingerprint, Mode

REPORT = "report"
RESERVE = "reserve"
ENROLMENT = "enrolment"
ENROLLED = "enrolled"

MAX_PEERS = 32
PADDING_BYTES = 4096  # larger than the MTU, so an answer proves that full-size packets arrive


class Reserve(Struct, frozen=True, kw_only=True):
    """Asks a member to accept etcd's first root only from the sender, for ten minutes."""

    release: bool = False  # end the reservation instead


class ReserveAnswer(Struct, frozen=True, kw_only=True):
    until: datetime | None = None  # None after a release


class EnrolmentAnswer(Struct, frozen=True, kw_only=True):
    enrolment: bytes
    record: bytes  # the member's newest self record


class EnrolledAnswer(Struct, frozen=True, kw_only=True):
    root: Fingerprint


class Measure(Struct, frozen=True, kw_only=True):
    """Asks a member to measure its machine and its links to these peers."""

    peers: tuple[IPv6Address, ...]
    padding: bytes = b""

    def __post_init__(self) -> None:
        if len(self.peers) > MAX_PEERS or len(self.padding) > PADDING_BYTES:
            raise ValueError("too many peers, or too much padding")


class Link(Struct, frozen=True, kw_only=True):
    """The results of the test connections to one peer."""

    peer: IPv6Address
    tried: int
    answered: int
    held_up: int  # the connections that a lost packet delayed
    seconds: float | None = None  # the median round trip of the other connections


class Measured(Struct, frozen=True, kw_only=True):
    """A member's measurements. `keel` and `etcd` are the installed versions."""

    mode: Mode
    capability: Capability
    keel: str
    etcd: str | None = None
    free_bytes: int
    mtu: int | None = None
    foreign: ForeignEtcd
    links: tuple[Link, ...] = ()  # empty unless the sender is a trust root of the member
    sync_seconds: float | None = None  # the median duration of fsync on the disk for etcd's data
    padding: bytes = b""
