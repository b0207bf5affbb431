"""Parses etcd's JSON responses into records.

etcd's gateway writes 64-bit numbers as strings, omits fields that are zero, and has two formats for
errors.
"""

import json
import re
from collections.abc import Iterable
from typing import Annotated, TypeVar

import msgspec
from msgspec import Meta, Struct, field

from keel.mesh.etcd_errors import NAMELESS, GrpcCode
from keel.ports.etcd import (
    Alarm,
    EtcdMember,
    EtcdStatus,
    KeyRead,
    KeyValue,
    LogSyncs,
    RaisedAlarms,
    StoredKey,
    Transfers,
)
from keel.results.errors import EtcdError
from keel.values.record_types import fields_of

MAX_ERROR_WORDS = 300

_NUMBER = rb"(\d{1,20}(?:\.\d+)?(?:e\+\d\d)?)$"  # the value of a metric

T = TypeVar("T")
Number = Annotated[int, Meta(ge=0)]


class _Bounded(Struct, frozen=True, kw_only=True):
    """Limits numbers to etcd's 64 bits. msgspec's own limits support only 63 bits."""

    def __post_init__(self) -> None:
        for name, value in fields_of(self).items():
            if isinstance(value, int) and value.bit_length() > 64:
                raise ValueError(f"{name} has more than 64 bits")


class Header(_Bounded, frozen=True, kw_only=True):
    cluster_id: Number = 0
    member_id: Number = 0
    revision: Number = 0
    raft_term: Number = 0


class Member(_Bounded, frozen=True, kw_only=True):
    id: Number = field(name="ID")
    name: str = ""
    peer_urls: tuple[str, ...] = field(default=(), name="peerURLs")
    client_urls: tuple[str, ...] = field(default=(), name="clientURLs")
    learner: bool = field(default=False, name="isLearner")

    def to_member(self) -> EtcdMember:
        return EtcdMember(**fields_of(self))


class PeerPortMember(_Bounded, frozen=True, kw_only=True):
    """The peer port spells the ID in lower case."""

    id: Number
    name: str = ""
    peer_urls: tuple[str, ...] = field(default=(), name="peerURLs")
    client_urls: tuple[str, ...] = field(default=(), name="clientURLs")
    learner: bool = field(default=False, name="isLearner")


class AlarmEntry(_Bounded, frozen=True, kw_only=True):
    member_id: Number = field(default=NAMELESS, name="memberID")
    alarm: str = ""


class KeyAnswer(Struct, frozen=True, kw_only=True):
    header: Header = Header()
    kvs: tuple[StoredKey, ...] = ()

    def to_read(self) -> KeyRead:
        return KeyRead(
            found=next(iter(self.kvs), None),
            cluster_id=self.header.cluster_id,
            term=self.header.raft_term,
            revision=self.header.revision,
        )


class LeaseAnswer(_Bounded, frozen=True, kw_only=True):
    granted_seconds: Number = field(default=0, name="grantedTTL")
    keys: tuple[bytes, ...] = ()
    result: object = None


class Answer(_Bounded, frozen=True, kw_only=True):
    """The response to any call except status. Fields of other calls keep their defaults."""

    header: Header = Header()
    member: Member | None = None
    listed: tuple[Member, ...] = field(default=(), name="members")
    kvs: tuple[KeyValue, ...] = ()
    count: Number = 0
    responses: tuple[object, ...] = ()
    hash: Number = 0
    compact_revision: int = 0  # -1 before the first compaction
    etcdcluster: str = ""
    alarms: tuple[AlarmEntry, ...] = ()

    @property
    def members(self) -> tuple[EtcdMember, ...]:
        return tuple(member.to_member() for member in self.listed)


class StatusAnswer(_Bounded, frozen=True, kw_only=True, rename="camel"):
    header: Header
    leader: Number = 0
    raft_term: Number = 0
    raft_index: Number = 0
    applied_index: Number = field(default=0, name="raftAppliedIndex")
    learner: bool = field(default=False, name="isLearner")
    db_size_bytes: Number = field(default=0, name="dbSize")
    db_used_bytes: Number = field(default=0, name="dbSizeInUse")
    version: str = ""
    errors: tuple[str, ...] = ()

    def to_status(self) -> EtcdStatus:
        fields = fields_of(self)
        header: Header = fields.pop("header")
        fields["alarms"] = known_alarms(map(_parse_alarm_text, self.errors))
        return EtcdStatus(member_id=header.member_id, cluster_id=header.cluster_id, **fields)


def known_alarms(entries: Iterable[AlarmEntry]) -> RaisedAlarms:
    """Sort the alarms, because etcd lists them in random order. Unknown kinds are left out."""
    known = (entry for entry in entries if entry.alarm in tuple(Alarm))
    return tuple(sorted({(entry.member_id, Alarm(entry.alarm)) for entry in known}))


def _parse_alarm_text(error: str) -> AlarmEntry:
    """Parse protobuf's text format, whose spacing varies between builds of etcd on purpose."""
    match = re.fullmatch(r"(?:memberID:\s*(\d{1,20})\s+)?alarm:\s*(\w+)", error.strip())
    if match is None or int(match[1] or 0).bit_length() > 64:
        return AlarmEntry()
    return AlarmEntry(member_id=int(match[1] or NAMELESS), alarm=match[2])


def parse_answer(raw: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(raw, type=kind, strict=False)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise EtcdError(GrpcCode.INTERNAL, f"the response is malformed: {error}") from error


def parse_quota(metrics: bytes) -> int | None:
    """Find the quota in etcd's metrics, such as 2.68435456e+08. A negative value means no quota."""
    return _gauge(metrics, b"etcd_server_quota_backend_bytes")


def _gauge(metrics: bytes, name: bytes) -> int | None:
    found = re.search(rb"^" + name + rb" " + _NUMBER, metrics, re.MULTILINE)
    return int(float(found[1])) if found else None


def parse_log_syncs(metrics: bytes) -> LogSyncs:
    """Read two buckets of etcd's histogram. Each counts the syncs up to its number of seconds."""
    pattern = rb'^etcd_disk_wal_fsync_duration_seconds_bucket\{le="(0\.512|\+Inf)"\} ' + _NUMBER
    counts = [int(float(count)) for _, count in re.findall(pattern, metrics, re.MULTILINE)]
    if len(counts) != 2:
        raise EtcdError(GrpcCode.INTERNAL, "the metrics lack the durations of the log's syncs")
    fast, total = counts
    return LogSyncs(total=total, slow=total - fast)


def parse_transfers(metrics: bytes) -> Transfers:
    """etcd lists a member in a metric only after the first transfer."""

    def by_member(name: bytes) -> dict[int, int]:
        pattern = rb"^etcd_network_" + name + rb'\{(?:From|To)="([0-9a-f]{1,16})"\} ' + _NUMBER
        found = re.findall(pattern, metrics, re.MULTILINE)
        return {int(member, 16): int(float(value)) for member, value in found}

    def in_flight(direction: bytes) -> frozenset[int]:
        counts = by_member(b"snapshot_" + direction + b"_inflights_total")
        return frozenset(member for member, count in counts.items() if count)

    return Transfers(
        sends_to=in_flight(b"send"),
        receives_from=in_flight(b"receive"),
        received_bytes=by_member(b"peer_received_bytes_total"),
        db_used_bytes=_gauge(metrics, b"etcd_mvcc_db_total_size_in_use_in_bytes") or 0,
        has_leader=bool(_gauge(metrics, b"etcd_server_has_leader")),
    )


def parse_error(status: int, raw: bytes) -> EtcdError:
    """Parse an error response. `code` and `message` are at the top level or under `error`. Errors
    of etcd's user authentication are plain text."""
    try:
        body = json.loads(raw)
    except (ValueError, RecursionError):
        body = None
    if isinstance(body, dict) and isinstance(body.get("error"), dict):
        body = body["error"]
    if isinstance(body, dict):
        code = body.get("code", body.get("grpc_code"))
        message = body.get("message")
        if isinstance(code, int) and isinstance(message, str):
            return EtcdError(code, message[:MAX_ERROR_WORDS])
    text = raw.decode("utf-8", "replace").strip()[:MAX_ERROR_WORDS]
    return EtcdError(GrpcCode.UNKNOWN, f"HTTP status {status}: {text}")
