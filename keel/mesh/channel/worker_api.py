"""The protocol between the channel service and the worker, keel-passes.service.

The channel parses what others send, so it has few rights. The worker does the rest from the disk. A
request is one fixed word: nothing that came from another node can be in it.
"""

from enum import StrEnum

from msgspec import Struct

from keel import codec
from keel.errors import BadValue, Refused
from keel.mesh.channel.refusals import Refusal
from keel.ports.local_etcd import ForeignEtcd

MAX_REQUEST_BYTES = 16
MAX_ANSWER_BYTES = 1 << 15
_DONE, _REFUSED = b"+", b"-"


class WorkerRequest(StrEnum):
    READY = "ready"  # load now: a pass is likely to be needed soon
    TEND = "tend"
    SYNC = "sync"
    FAST = "fast"  # start the fast timer
    DISK_CHECK = "ground"
    MARKER = "marker"  # answered with the Marker of etcd's data, or with nothing
    LOG = "log"  # answered with the position of etcd's raft log
    TYPED = "typed"  # answered with the log of commands
    HALT = "halt"  # stop an etcd that never saw a leader, and keep it from starting


ANSWERED = frozenset(WorkerRequest) - {
    *(WorkerRequest.READY, WorkerRequest.TEND, WorkerRequest.SYNC, WorkerRequest.FAST)
}


class DiskCheck(Struct, frozen=True, kw_only=True):
    """Whether another etcd is in the way, and the room and speed of the disk for etcd's data."""

    foreign: ForeignEtcd
    free_bytes: int
    sync_seconds: float | None = None


def done(body: bytes) -> bytes:
    return _DONE + body


def refused(refusal: Refusal) -> bytes:
    return _REFUSED + codec.dumps(refusal)


def open_answer(raw: bytes) -> bytes:
    """The body of the worker's answer. Raises Refused if it refused, or was too busy to answer."""
    if not raw:
        raise Refused(
            "channel-busy",
            "too many such requests are being answered at once",
            "wait a minute, then run the same command again",
        )
    if raw.startswith(_DONE):
        return raw.removeprefix(_DONE)
    if not raw.startswith(_REFUSED):
        raise BadValue("answer", "neither an answer nor a refusal")
    raise codec.loads(Refusal, raw.removeprefix(_REFUSED), max_bytes=MAX_ANSWER_BYTES).as_error()
