"""The protocol between the channel service and the worker, keel-passes.service.

The channel parses input from other machines, so it has few privileges. The worker does the
privileged work, and takes all of its input from the disk.

Invariants:
* A request is one fixed word. So no data from another node can reach the worker in a request.
"""

from enum import StrEnum

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel.refusals import Refusal
from keel.ports.local_etcd import ForeignEtcd
from keel.results import rule_names
from keel.results.errors import BadValue, Refused

MAX_REQUEST_BYTES = 16
MAX_ANSWER_BYTES = 1 << 15
_DONE = b"+"
_REFUSED = b"-"


class WorkerRequest(StrEnum):
    READY = "ready"  # Start the worker, because a pass is likely to be needed soon.
    PING = "ping"  # Return nothing. This does not keep an idle worker running.
    TEND = "tend"
    SYNC = "sync"
    FAST = "fast"  # Start the fast timer.
    DISK_CHECK = "ground"
    MARKER = "marker"  # Return the Marker of etcd's data, if there is one.
    LOG = "log"  # Return the position of etcd's raft log.
    LOG_END = "log-end"  # Return the indexes in etcd's data, without reading all of it.
    TYPED = "typed"  # Return the log of the operator's commands.
    REFUSED_CLIENTS = "refused-clients"  # Return the clients that etcd has refused.
    DATA_COPY = "data-copy"  # Return the progress of the copy that etcd is receiving.
    TERMS = "terms"  # Return the terms of the committed entries in etcd's raft log.


ANSWERED = frozenset(WorkerRequest) - {
    *(WorkerRequest.READY, WorkerRequest.TEND, WorkerRequest.SYNC, WorkerRequest.FAST)
}


class DiskCheck(Struct, frozen=True, kw_only=True):
    """Whether another etcd exists here, and the free space and speed of etcd's disk."""

    foreign: ForeignEtcd
    free_bytes: int
    sync_seconds: float | None = None


def done(body: bytes) -> bytes:
    return _DONE + body


def refused(refusal: Refusal) -> bytes:
    return _REFUSED + codec.dumps(refusal)


def open_answer(raw: bytes) -> bytes:
    """Return the body of the worker's answer. Raises Refused if the worker refused or was busy."""
    if not raw:
        raise Refused(
            rule_names.CHANNEL_BUSY,
            "keel-passes.service is busy with other requests",
            "wait a minute, then run the same command again",
        )
    if raw.startswith(_DONE):
        return raw.removeprefix(_DONE)
    if not raw.startswith(_REFUSED):
        raise BadValue("answer", "expected a result or a refusal from keel-passes.service")
    raise codec.loads(Refusal, raw.removeprefix(_REFUSED), max_bytes=MAX_ANSWER_BYTES).as_error()
