"""The meaning of etcd's errors and alarms.

Several causes share a gRPC code, so they are told apart by their messages, which are public
constants of etcd (api/v3rpc/rpctypes/error.go).
"""

import re
from collections.abc import Iterable
from enum import IntEnum, StrEnum

from keel.errors import EtcdError


class GrpcCode(IntEnum):
    UNKNOWN = 2
    DEADLINE = 4
    NOT_FOUND = 5
    EXHAUSTED = 8
    PRECONDITION = 9
    OUT_OF_RANGE = 11
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class Cause(StrEnum):
    """Why a call failed, as far as a flow has to know."""

    NO_ANSWER = "no-answer"
    """Nobody listens, TLS was refused, or time ran out: it may or may not have been done."""
    NO_LEADER = "no-leader"
    UNHEALTHY = "unhealthy"  # a voter is not connected; etcd 3.5.16 then refuses every MemberAdd
    TOO_MANY_LEARNERS = "too-many-learners"
    NOT_IN_SYNC = "not-in-sync"
    NOT_A_LEARNER = "not-a-learner"  # promoted already, or never one: the list tells which
    ALREADY_THERE = "already-there"
    GONE = "gone"
    COMPACTED = "compacted"
    LEARNER_CANNOT = "learner-cannot"  # a learner does not serve this call
    BARRED = "barred"
    """Somebody enabled etcd's user authentication, and keel's certificate names no user."""
    OTHER = "other"


class Alarm(StrEnum):
    """Each member's status lists the alarms of all members."""

    FULL = "NOSPACE"  # a database reached the quota: writes that add data are refused
    CORRUPT = "CORRUPT"
    """A member's data differs. All writes are refused, even after that member is removed."""


NAMELESS = 0  # the member ID of an alarm that names nobody, as etcd 3.5's does when data differs


def alarm_in(error: str) -> tuple[int, Alarm] | None:
    """The member ID and the alarm, if this error of a status is an alarm."""
    match = re.fullmatch(r"(?:memberID:(\d+) )?alarm:(NOSPACE|CORRUPT)", error.strip())
    return (int(match[1] or NAMELESS), Alarm(match[2])) if match else None


def corrupt_members(errors: Iterable[str]) -> frozenset[int]:
    alarms = filter(None, map(alarm_in, errors))
    return frozenset(member for member, alarm in alarms if alarm is Alarm.CORRUPT)


def cause_of(error: EtcdError) -> Cause:
    """The cause; a change whose cause is NO_ANSWER may still commit: list before trying again."""
    for code, text, cause in _TABLE:
        if error.grpc_code == code and text in error.message:
            return cause
    return Cause.OTHER


_TABLE = (
    (GrpcCode.UNAVAILABLE, "no leader", Cause.NO_LEADER),
    (GrpcCode.UNAVAILABLE, "unhealthy cluster", Cause.UNHEALTHY),
    (GrpcCode.UNAVAILABLE, "rpc not supported for learner", Cause.LEARNER_CANNOT),
    (GrpcCode.UNAVAILABLE, "", Cause.NO_ANSWER),
    (GrpcCode.DEADLINE, "", Cause.NO_ANSWER),
    (GrpcCode.PRECONDITION, "too many learner members", Cause.TOO_MANY_LEARNERS),
    (GrpcCode.PRECONDITION, "in sync with leader", Cause.NOT_IN_SYNC),
    (GrpcCode.PRECONDITION, "can only promote a learner member", Cause.NOT_A_LEARNER),
    (GrpcCode.PRECONDITION, "Peer URLs already exists", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "member ID already exist", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "lease already exists", Cause.ALREADY_THERE),
    (GrpcCode.PRECONDITION, "not enough started members", Cause.UNHEALTHY),
    (GrpcCode.NOT_FOUND, "member not found", Cause.GONE),
    (GrpcCode.UNKNOWN, "CommonName of client sending a request", Cause.BARRED),
    (GrpcCode.OUT_OF_RANGE, "required revision has been compacted", Cause.COMPACTED),
)
