"""keel-channel.service: answers the other members on the sockets that systemd passes to it.

The service parses untrusted input, so it has few privileges. The worker does the privileged work.
The same process searches paths to the members (keel.mesh.reach.path_finder), watches etcd's leader
(keel.mesh.etcd.local.leader_watch), and keeps the fence of a start (keel.mesh.etcd.local.fence).
"""

import contextlib
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable
from functools import partial
from ipaddress import IPv6Address

from keel.entrypoints.composition_root import compose
from keel.mesh import etcd_hooks, etcd_ids
from keel.mesh.channel import worker_api
from keel.mesh.etcd.local import fence, leader_watch
from keel.mesh.handlers import dispatch, worker
from keel.mesh.node import spec_file, store
from keel.mesh.reach.path_finder import PathFinder
from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.mesh.wireguard.firewall import invite_range
from keel.ports import Host, Units, WorkerCall
from keel.results.errors import KeelError
from keel.system import dead_tcp
from keel.system.channel_server import ChannelServer, inherited_sockets
from keel.system.worker_server import WorkerClient, WorkerUnits
from keel.values.record_types import replace

log = logging.getLogger(__name__)

WATCH_SECONDS = 2.0  # Reading the kernel's TCP table is cheap.


def run() -> int:
    """Serve until SIGTERM."""
    logging.basicConfig(level=logging.INFO, format="%(message)s", stream=sys.stderr)
    host = compose(verbose=False, stderr=sys.stderr)
    node = store.require(host)
    host = restrict_host(host, WorkerClient(host.paths.passes_socket))
    handlers = etcd_hooks.handlers()

    def handle(path: str, source: IPv6Address, body: bytes) -> tuple[int, bytes]:
        return dispatch.receive(host, spec_file.load(host), handlers, path, source, body)

    finder = PathFinder(host, spec_file.load(host).network.wireguard.interface, node.prefix)
    server = ChannelServer(
        inherited_sockets(os.environ), handle, clock=host.clock, temporary=invite_range(node.prefix)
    )
    serving = threading.Thread(target=server.run, name="channel")
    signal.signal(signal.SIGTERM, lambda *_: server.stop())
    serving.start()
    jobs = (
        ("search for paths to the members", finder.check, CHECK_SECONDS),
        ("watch etcd's leader", leader_watch.LeaderWatch(host).check, leader_watch.CHECK_SECONDS),
        ("update etcd's fence", partial(fence.refresh, host), fence.REFRESH_SECONDS),
        ("remove etcd's fence", partial(fence.lift, host), fence.LIFT_SECONDS),
    )
    for job in jobs:
        threading.Thread(target=repeat, args=(serving, *job), name=job[0]).start()
    host.worker(worker_api.WorkerRequest.READY)
    close_dead_connections = partial(
        dead_tcp.close_dead_connections, host.proc, node.prefix, etcd_ids.PEER_PORT
    )
    watch(serving, close_dead_connections, name_of=partial(member_at, host))
    return 0


def repeat(serving: threading.Thread, job: str, check: Callable[[], None], every: float) -> None:
    """Repeat a check for as long as the server runs. A series of failures is logged once."""
    warned = False
    while serving.is_alive():
        try:
            check()
        except KeelError as error:
            if not warned:
                log.warning("Cannot %s: %s", job, error.summary())
            warned = True
        except Exception:  # A bug must not end this thread, which nothing would restart.
            if not warned:
                log.exception("Cannot %s, because keel has a bug.", job)
            warned = True
        else:
            warned = False
        serving.join(every)


def watch(
    serving: threading.Thread,
    close_dead_connections: Callable[[], Iterable[dead_tcp.Connection]],
    *,
    every: float = WATCH_SECONDS,
    name_of: Callable[[str], str] = str,
) -> None:
    """Close etcd's dead connections (keel.system.dead_tcp) for as long as the server runs.

    A series of failures is logged once. `name_of` returns the name for a connection's remote end.
    """
    warned = False
    while serving.is_alive():
        serving.join(every)
        try:
            ended = tuple(close_dead_connections())
        except KeelError as error:
            if not warned:
                log.warning("Cannot check for dead etcd connections: %s", error.summary())
            warned = True
            continue
        warned = False
        for connection in ended:
            log.info("Closed a dead etcd connection with %s.", name_of(connection.remote))


def member_at(host: Host, remote: str) -> str:
    """Return the name of the member at "[address]:port", or that text if no name is known."""
    address = IPv6Address(remote.rpartition(":")[0].strip("[]"))
    with contextlib.suppress(KeelError):
        if member := store.require(host).view.by_address(address):
            return member.display
    return remote


def restrict_host(host: Host, send: WorkerCall) -> Host:
    """Return the channel's host, which sends all work on systemd or etcd's files to the worker."""

    def ask(request: str) -> bytes:
        raw = send(request)
        return worker_api.open_answer(raw) if request in worker_api.ANSWERED else raw

    units: Units = WorkerUnits(ask, worker.TRIGGERS)
    return replace(host, units=units, worker=ask)
