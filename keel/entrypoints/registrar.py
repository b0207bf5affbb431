"""keel-registrar.service: runs keel.mesh.services.registrar in three threads.

The process ends if a thread does, and systemd starts it again.
"""

import os
import socket
import sys
import threading
from collections.abc import Callable

from keel.entrypoints.composition_root import compose
from keel.mesh.node import store
from keel.mesh.services import registry
from keel.mesh.services.registrar import Registrar
from keel.ports import Deadline, Host
from keel.system.service_sockets import UdpAndTcp

NAMES_SECONDS = 15.0  # Another program may have removed the block.
WATCHDOG_SECONDS = 5.0


def run() -> int:
    """Serve until no member declares a service."""
    host = compose(verbose=False, stderr=sys.stderr)
    with UdpAndTcp(host.clock, store.require(host).address) as sockets:
        return _serve(host, Registrar(host, sockets, _spawn))


def _serve(host: Host, registrar: Registrar) -> int:
    registrar.step(0.0)
    for_names, for_keys = threading.Event(), threading.Event()
    writers = [
        _thread(lambda: _keep_names(registrar, for_names)),
        _thread(lambda: _keep_keys(registrar, for_keys)),
    ]
    watchdog = Deadline.after(host.clock, 0.0)
    while all(writer.is_alive() for writer in writers):
        before = registrar.picture
        registrar.step()
        if registrar.picture is not before:
            for_names.set()
            for_keys.set()
        if not registrar.is_needed:
            host.files.remove(host.paths.services_seen)
            return 0
        if watchdog.passed(host.clock):
            watchdog = Deadline.after(host.clock, WATCHDOG_SECONDS)
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
                systemd.sendto(b"WATCHDOG=1", os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
    return 1


def _thread(work: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread


def _spawn(work: Callable[[], None]) -> None:
    _thread(work)


def _keep_names(registrar: Registrar, changed: threading.Event) -> None:
    """End if the file has become read-only. An editor that replaces the file takes it out of this
    process's sandbox, and the next process gets the new file."""
    has_worked = False
    while (works := registrar.write_names()) or not has_worked:
        has_worked = works
        changed.wait(NAMES_SECONDS)
        changed.clear()


def _keep_keys(registrar: Registrar, changed: threading.Event) -> None:
    while True:
        registrar.write_keys()
        changed.wait(registry.RENEW_SECONDS)
        changed.clear()
