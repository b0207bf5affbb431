"""Does the work for which the channel lacks the privileges (keel.mesh.channel.worker_api).

A request has no arguments. The worker decides from this node's own state alone.
"""

from keel.formats import codec
from keel.mesh.channel.worker_api import WorkerRequest
from keel.mesh.etcd.backup import salvage
from keel.mesh.etcd.cluster import reset
from keel.mesh.etcd.credentials import refused_clients
from keel.mesh.etcd.local import data_transfer, log_reports
from keel.mesh.etcd.local.transfer_progress import CopyAnswer
from keel.mesh.etcd_form import measure
from keel.mesh.etcdstate import files
from keel.mesh.monitoring.alerting import command_log
from keel.mesh.node import store
from keel.places.unit_names import FAST_TIMER, PASSES_UNIT, SYNC_UNIT, TEND_UNIT
from keel.ports import Host

TRIGGERS = {
    TEND_UNIT: WorkerRequest.TEND,
    SYNC_UNIT: WorkerRequest.SYNC,
    FAST_TIMER: WorkerRequest.FAST,
    PASSES_UNIT: WorkerRequest.READY,
}
"""The units that the worker starts for the channel, with the request for each."""
_UNITS = {request: unit for unit, request in TRIGGERS.items()}


def answer(host: Host, name: str) -> bytes:
    """Execute a request and return its reply. Raises ValueError for an unknown request."""
    match WorkerRequest(name):
        case WorkerRequest.DISK_CHECK:
            return codec.dumps(measure.check_disk(host))
        case WorkerRequest.MARKER:
            marker = files.load_marker(host)
            return b"" if marker is None else codec.dumps(marker)
        case WorkerRequest.LOG:
            return codec.dumps(reset.inspect_own_data(host))
        case WorkerRequest.LOG_END:
            return codec.dumps(log_reports.report_from_disk(host))
        case WorkerRequest.TYPED:
            return codec.dumps(command_log.TypedAnswer(commands=command_log.read(host)))
        case WorkerRequest.REFUSED_CLIENTS:
            return codec.dumps(refused_clients.read(host))
        case WorkerRequest.DATA_COPY:
            return codec.dumps(CopyAnswer(copy=data_transfer.incoming(host, store.require(host))))
        case WorkerRequest.TERMS:
            return codec.dumps(salvage.read_terms(host))
        case WorkerRequest.READY | WorkerRequest.PING:
            pass  # The worker runs, which is all that these requests ask for.
        case trigger:
            host.units.start(_UNITS[trigger], block=False)
    return b""
