"""Requests and answers of /v1/etcd for `keel mesh etcd form`."""

from datetime import datetime
from ipaddress import IPv6Address

from msgspec import Struct

from keel.ports.local_etcd import ForeignEtcd
from keel.types import Capability, Fingerprint, Mode

REPORT = "report"
RESERVE = "reserve"
ENROLMENT = "enrolment"
ENROLLED = "enrolled"

MAX_PEERS = 32
PADDING_BYTES = 4096  # above any MTU, so an answer proves that full packets pass


class Reserve(Struct, frozen=True, kw_only=True):
    """Asks a member to accept etcd's first root only from the sender, for ten minutes."""

    release: bool = False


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
            raise ValueError("too much to measure at once")


class Link(Struct, frozen=True, kw_only=True):
    """Counts of test connections to one peer."""

    peer: IPv6Address
    tried: int
    answered: int
    held_up: int  # delayed by a lost packet
    seconds: float | None = None  # the median round trip of the others


class Measured(Struct, frozen=True, kw_only=True):
    mode: Mode
    capability: Capability
    keel: str
    etcd: str | None
    free_bytes: int
    mtu: int | None
    foreign: ForeignEtcd
    links: tuple[Link, ...] = ()  # empty if the sender may not ask for them
    sync_seconds: float | None = None  # the median fsync on the disk for etcd's data
    padding: bytes = b""
