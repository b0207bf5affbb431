"""What the worker does for the channel, which lacks the rights (keel.mesh.channel.workerapi).

A request has no arguments: what is done follows from this node's own state alone.
"""

from keel import codec
from keel.errors import Refused
from keel.mesh.channel.workerapi import WorkerRequest
from keel.mesh.etcdcluster import reset
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdform import measure
from keel.mesh.etcdstate import Stage, files
from keel.mesh.monitoring import commandlog
from keel.mesh.node import store
from keel.ports import Host
from keel.unitnames import FAST_TIMER, PASSES_UNIT, SYNC_UNIT, TEND_UNIT

KICKS = {
    TEND_UNIT: WorkerRequest.TEND,
    SYNC_UNIT: WorkerRequest.SYNC,
    FAST_TIMER: WorkerRequest.FAST,
    PASSES_UNIT: WorkerRequest.READY,
}
"""The units that the channel may have started, with the request for each."""
_UNITS = {request: unit for unit, request in KICKS.items()}


def answer(host: Host, name: str) -> bytes:
    """Execute a request and return its reply; ValueError for an unknown one."""
    match WorkerRequest(name):
        case WorkerRequest.DISK_CHECK:
            return codec.dumps(measure.check_disk(host))
        case WorkerRequest.MARKER:
            marker = files.load_marker(host)
            return b"" if marker is None else codec.dumps(marker)
        case WorkerRequest.LOG:
            return codec.dumps(reset.inspect_own_data(host))
        case WorkerRequest.TYPED:
            return codec.dumps(commandlog.TypedAnswer(commands=commandlog.read(host)))
        case WorkerRequest.HALT:
            _halt(host)
        case WorkerRequest.READY:
            pass  # the request itself has started the worker
        case kick:
            host.units.start(_UNITS[kick], block=False)
    return b""


def _halt(host: Host) -> None:
    """Stop etcd for good, unless it ever had a leader."""
    formed = files.load_cluster(host).stage is Stage.FORMED
    if formed or localstatus.had_leader(host, store.require(host).address):
        raise Refused(
            "formation-alive",
            "this node saw a leader of that formation",
            "look at `keel mesh etcd status`",
        )
    host.overlay.stop()
