"""Classifies etcd's errors and alarms.

Several causes share a gRPC code, so keel distinguishes them by their messages. The messages are
public constants of etcd (api/v3rpc/rpctypes/error.go).
"""

from enum import IntEnum, StrEnum

from keel.ports.etcd import Alarm, EtcdStatus
from keel.results.errors import EtcdError


class GrpcCode(IntEnum):
    CANCELLED = 1
    UNKNOWN = 2
    INVALID = 3
    DEADLINE = 4
    NOT_FOUND = 5
    EXHAUSTED = 8
    PRECONDITION = 9
    OUT_OF_RANGE = 11
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class Cause(StrEnum):
    """The causes of a failed call that keel's flows need to distinguish."""

    # etcd 3.5.16 refuses every MemberAdd while a voter is offline.
    # Fixed in 3.5.30: https://github.com/etcd-io/etcd/pull/21669
    UNHEALTHY = "unhealthy"
    TOO_MANY_LEARNERS = "too-many-learners"
    NOT_IN_SYNC = "not-in-sync"
    ALREADY_THERE = "already-there"
    COMPACTED = "compacted"
    NO_LEASE = "no-lease"
    TOO_LARGE = "too-large"
    TOO_MANY_OPERATIONS = "too-many-operations"
    BUSY = "busy"
    """etcd has committed far more entries than it has applied."""
    AUTH_REQUIRED = "auth-required"
    """etcd's user authentication is enabled, and keel's certificate names no user."""
    OTHER = "other"  # the change may still be committed, so read the member list before a retry


DISABLE_USERS = '`eval "$(keel mesh etcd env)"; etcdctl --user root auth disable`'
"""The command that disables user authentication. etcdctl needs that environment to connect."""


NAMELESS = 0
"""The member ID in an alarm that names no member. etcd 3.5 uses it when members' data differs."""


def corrupt_members(status: EtcdStatus) -> frozenset[int]:
    return frozenset(member for member, alarm in status.alarms if alarm is Alarm.CORRUPT)


def cause_of(error: EtcdError) -> Cause:
    for code, text, cause in _TABLE:
        if error.grpc_code == code and text in error.message:
            return cause
    return Cause.OTHER


def is_transient(error: EtcdError) -> bool:
    """Whether the same request may succeed later. A failed write may have been committed.

    etcd has no code for the errors of Raft and of its gateway's own connection. A change of the
    leader gives UNKNOWN with "raft proposal dropped", and a restart gives "malformed header".
    """
    cause = cause_of(error)
    if cause is Cause.AUTH_REQUIRED:
        return False
    return error.grpc_code in _INTERRUPTIONS or cause is Cause.BUSY


_INTERRUPTIONS = (
    GrpcCode.CANCELLED,
    GrpcCode.UNKNOWN,
    GrpcCode.DEADLINE,
    GrpcCode.INTERNAL,
    GrpcCode.UNAVAILABLE,
)
_TABLE = (
    (GrpcCode.UNAVAILABLE, "unhealthy cluster", Cause.UNHEALTHY),
    (GrpcCode.PRECONDITION, "too many learner members", Cause.TOO_MANY_LEARNERS),
    (GrpcCode.PRECONDITION, "in sync with leader", Cause.NOT_IN_SYNC),
    (GrpcCode.PRECONDITION, "Peer URLs already exists", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "member ID already exist", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "lease already exists", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "not enough started members", Cause.UNHEALTHY),
    (GrpcCode.UNKNOWN, "CommonName of client sending a request", Cause.AUTH_REQUIRED),
    (GrpcCode.OUT_OF_RANGE, "required revision has been compacted", Cause.COMPACTED),
    (GrpcCode.NOT_FOUND, "requested lease not found", Cause.NO_LEASE),
    (GrpcCode.INVALID, "request is too large", Cause.TOO_LARGE),
    (GrpcCode.EXHAUSTED, "message larger than max", Cause.TOO_LARGE),
    (GrpcCode.EXHAUSTED, "too many requests", Cause.BUSY),
    (GrpcCode.INVALID, "too many operations in txn request", Cause.TOO_MANY_OPERATIONS),
)
