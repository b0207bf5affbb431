"""Builds the Host from the real adapters."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from keel.mesh.etcdstate.numbered import newest_complete
from keel.places.paths import Paths
from keel.ports import Host
from keel.ports.snapshots import Selection, SnapshotContent
from keel.system.channel_client import HttpChannel
from keel.system.clock import SystemClock
from keel.system.console import StderrConsole
from keel.system.etcd import EtcdUnit
from keel.system.files import DurableFiles
from keel.system.installation import LocalInstallation
from keel.system.locks import Flocks
from keel.system.machine import LinuxMachine
from keel.system.notifiers import Notifiers
from keel.system.processes import Programs
from keel.system.random_bytes import SystemRandom
from keel.system.snapshot_etcd import SnapshotEtcd
from keel.system.snapshots import SnapshotDisk
from keel.system.systemd import Systemd
from keel.system.wireguard import WireGuardTools
from keel.values.types import LOCALHOST

if TYPE_CHECKING:
    from ipaddress import IPv6Address

    from keel.mesh.etcdclient import ClientFiles, GatewayClient
    from keel.ports.links import Links
    from keel.ports.page_server import Page, PageServer


def compose(
    *,
    verbose: bool,
    stderr: TextIO,
    colour: bool = False,
    ticks: bool = False,
    paths: Paths | None = None,
) -> Host:
    """With `ticks`, a terminal shows how long a step takes. That suits only a command."""
    paths = paths or Paths()
    clock = SystemClock()
    files = DurableFiles()
    live = not verbose and os.environ.get("TERM") != "dumb"
    console = StderrConsole(clock, stderr, colour=colour, live=live)
    if ticks:
        console.start_ticking()
    proc = Programs(lambda line: console.write(f"{line}\n")) if verbose else Programs()
    units = Systemd(proc)
    machine = LinuxMachine(proc, clock)

    # The next functions import modules that most runs of the sync do not need.
    def etcd_at(address: IPv6Address) -> GatewayClient:
        from keel.mesh.etcdclient import GatewayClient

        return GatewayClient(address, newest_client_files(host), clock)

    def run_here(request: str) -> bytes:
        from keel.mesh.handlers import worker

        return worker.answer(host, request)

    def ping_worker() -> None:
        from keel.system import worker_server

        worker_server.ping(paths.passes_socket)

    def links() -> Links:
        from keel.system.links import NetlinkLinks

        return NetlinkLinks()

    def open_snapshot(
        file: Path, name: Path, selection: Selection
    ) -> AbstractContextManager[SnapshotContent]:
        from keel.system.snapshot_file import SnapshotReader

        reader = SnapshotReader(paths, files, machine, clock, console)
        return reader.open_snapshot(file, name, selection)

    def serve_page(port: int, first: Page) -> AbstractContextManager[PageServer]:
        from keel.system import page_server

        return page_server.serve(port, first, clock)

    # The private etcd is a second, temporary etcd that runs on a copy of a member's data.
    def private_client(port: int) -> tuple[GatewayClient, Path]:
        from keel.mesh.etcdclient import GatewayClient, Ports

        pems = newest_client_files(host)
        return GatewayClient(LOCALHOST, pems, clock, ports=Ports(client=port)), pems.member

    private_etcd = SnapshotEtcd(paths, proc, clock, private_client)
    host = Host(
        paths=paths,
        clock=clock,
        random=SystemRandom(),
        files=files,
        locks=Flocks(clock, console),
        proc=proc,
        wireguard=WireGuardTools(proc, units, clock),
        units=units,
        installation=LocalInstallation(
            paths, files=files, units=units, proc=proc, console=console, help_files=_help_files
        ),
        machine=machine,
        links=links,
        console=console,
        channel=HttpChannel(clock),
        etcd_at=etcd_at,
        alerts=Notifiers(proc),
        snapshots=SnapshotDisk(),
        open_snapshot=open_snapshot,
        open_member=private_etcd.open_member,
        overlay=EtcdUnit(paths, files=files, units=units, proc=proc),
        worker=run_here,
        ping_worker=ping_worker,
        serve_page=serve_page,
    )
    return host


def newest_client_files(host: Host) -> ClientFiles:
    """Return the paths of this node's newest complete certificates, and of the trusted roots."""
    from keel.mesh.etcdclient import ClientFiles

    number = newest_complete(host, "leaf")
    return ClientFiles(
        client=host.paths.client_credential(number),
        member=host.paths.member_credential(number),
        trust=host.paths.etcd_trust,
    )


def _help_files() -> dict[str, str]:
    from keel.cli import docs, manual  # Slow to import.

    return {name: docs.localize(text) for name, text in manual.everything().items()}
