"""keel-passes.service, the worker: serves the channel's requests on a socket for root only.

The worker keeps the code of the passes imported. On a small machine, starting a process for each
pass would take most of a bootstrap's time. The worker exits when it is idle. The timers repeat a
pass that has failed or was interrupted.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from keel.cli import render, sync as sync_command
from keel.cli.command_types import Report
from keel.cli.etcd import tend as tend_command
from keel.entrypoints.composition_root import compose
from keel.mesh.etcdstate import Stage, files
from keel.mesh.handlers import worker
from keel.mesh.node import self_record, spec_file, store
from keel.mesh.reconcile import sync, tend
from keel.mesh.reconcile.repair import retry
from keel.places.unit_names import SYNC_UNIT, TEND_UNIT
from keel.ports import Host, Units
from keel.results.errors import KeelError
from keel.system.channel_server import inherited_sockets
from keel.system.worker_server import WorkerServer
from keel.values.record_types import replace


def run() -> int:
    """Serve until the worker is idle or receives SIGTERM."""
    host = compose(verbose=False, stderr=sys.stderr)
    store.require(host)
    host, units = with_jobs(host)
    server = WorkerServer(
        inherited_sockets(os.environ),
        partial(worker.answer, host),
        clock=host.clock,
        needed=lambda: is_needed(host, units),
    )
    signal.signal(signal.SIGTERM, lambda *_: server.stop())
    server.run()
    return 0


def is_needed(host: Host, units: InProcessUnits) -> bool:
    """Whether a pass is running, or a bootstrap may come that should not wait for the imports."""
    if units.busy():
        return True
    try:
        capable = self_record.is_capable(host, spec_file.load(host))
        return capable and files.load_cluster(host).stage is not Stage.FORMED
    except KeelError:
        return False  # The next pass reports the error.


class Job:
    """Runs one kind of pass in the background, never twice at once.

    All requests that arrive during a run cause one more run.
    """

    def __init__(self, name: str, run: Callable[[], object]) -> None:
        self._name = name
        self._run = run
        self._running = threading.Lock()
        self._lock = threading.Lock()
        self._queued = False

    def busy(self) -> bool:
        with self._lock:
            return self._queued or self._running.locked()

    def request(self) -> None:
        with self._lock:
            if self._queued:
                return
            self._queued = True
        threading.Thread(target=self._work, name=self._name, daemon=True).start()

    def _work(self) -> None:
        with self._running:
            with self._lock:
                self._queued = False
            try:
                self._run()
            except KeelError as error:
                sys.stderr.write(render.error_text(error, color=False) + "\n")


class InProcessUnits:
    """Wraps systemd. A non-blocking start of a unit that has a Job runs that Job instead."""

    def __init__(self, units: Units, jobs: Mapping[str, Job]) -> None:
        self._units = units
        self._jobs = jobs

    def start(self, *units: str, block: bool = True) -> None:
        here = () if block else tuple(unit for unit in units if unit in self._jobs)
        for unit in here:
            self._jobs[unit].request()
        if others := tuple(unit for unit in units if unit not in here):
            self._units.start(*others, block=block)

    def busy(self) -> bool:
        return any(job.busy() for job in self._jobs.values())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._units, name)


def with_jobs(host: Host) -> tuple[Host, InProcessUnits]:
    """Return a host whose sync and tend run in this process, and its units."""
    jobs: dict[str, Job] = {}
    units = InProcessUnits(host.units, jobs)
    as_port: Units = units
    host = replace(host, units=as_port)

    def run_tend() -> None:
        # Wait for a pass of the timer, which may have read the state before the message arrived.
        steps = tend.tend(host, wait_seconds=store.PASS_SECONDS)
        _log(tend_command.report_pass(host, steps))

    def run_sync() -> None:
        outcome = sync.sync(host, spec_file.read_or_recover(host))
        _log(sync_command.report_pass(outcome))

    jobs[TEND_UNIT] = Job("tend", partial(retry.run_with_repair, host, run_tend))
    jobs[SYNC_UNIT] = Job("sync", partial(retry.run_with_repair, host, run_sync))
    return host, units


def _log(report: Report) -> None:
    """Write the report of a pass to the journal, unless the pass was idle."""
    if not report.idle:
        lines = (report.text, *(f"keel: {note}" for note in report.notes))
        sys.stderr.write(render.harmless("\n".join(lines)) + "\n")
