"""The server and the client of the socket between the channel and the worker.

keel.mesh.channel.worker_api defines the requests.

Invariants:
* (P1) The channel does not wait for a request that has no response. If such a request is lost, the
  timer's next pass does the work.
* (P2) This socket is the channel's only way to reach systemd.
* A connection must send one valid request at once. Otherwise the worker closes the connection.
* Each request that has a response runs in a separate thread. The worker drops such a request if
  MAX_ANSWERING threads are running.
* (C3) The worker exits after IDLE_SECONDS unless it is needed. systemd starts it again on demand.
"""

import contextlib
import logging
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from keel.mesh.channel import refusals, worker_api
from keel.places.unit_names import PASSES_SOCKET
from keel.ports import Clock
from keel.results.errors import DeadlinePassed, Internal, KeelError, ProcFailed, UsageError

IDLE_SECONDS = 300.0
POLL_SECONDS = 1.0
REQUEST_SECONDS = 1.0
"""The time allowed between connection and request. A busy machine may preempt the client there."""
MAX_ANSWERING = 4
SEND_SECONDS = 1.0
PING_SECONDS = 10.0
ANSWER_SECONDS = 300.0  # the slowest request reads all of etcd's data, which can take minutes


log = logging.getLogger(__name__)


class WorkerServer:
    """`run` blocks until another thread calls `stop`, or until the worker is idle (C3)."""

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        answer: Callable[[worker_api.WorkerRequest], bytes],
        *,
        clock: Clock,
        needed: Callable[[], bool],
        poll_seconds: float = POLL_SECONDS,
    ) -> None:
        if not sockets:
            raise UsageError(
                "no socket was passed. The worker must be started by keel-passes.socket"
            )
        self._listening = sockets[0]
        self._answer = answer
        self._clock = clock
        self._needed = needed
        self._poll_seconds = poll_seconds
        self._stopped = threading.Event()
        self._slots = threading.BoundedSemaphore(MAX_ANSWERING)

    def run(self) -> None:
        self._listening.settimeout(self._poll_seconds)
        since = self._clock.monotonic()
        while not self._stopped.is_set():
            now = self._clock.monotonic()
            with contextlib.suppress(OSError):  # a timeout, or the client has disconnected
                sock, _ = self._listening.accept()
                if self._handle(sock) is not worker_api.WorkerRequest.PING:
                    since = now
            if now - since >= IDLE_SECONDS:
                if not self._needed():
                    return
                since = now

    def stop(self) -> None:
        self._stopped.set()

    def _handle(self, sock: socket.socket) -> worker_api.WorkerRequest | None:
        sock.settimeout(REQUEST_SECONDS)
        try:
            request = worker_api.WorkerRequest(sock.recv(worker_api.MAX_REQUEST_BYTES + 1).decode())
        except (OSError, ValueError):
            request = None
        if request in worker_api.ANSWERED and self._slots.acquire(blocking=False):
            threading.Thread(target=self._reply, args=(request, sock), daemon=True).start()
            return request
        sock.close()
        if request is None:
            log.warning("dropped an invalid or incomplete request")
        elif request not in worker_api.ANSWERED:
            try:
                self._answer(request)
            except KeelError as error:
                log.warning("the request %s failed: %s", request, error.summary())
        return request

    def _reply(self, request: worker_api.WorkerRequest, sock: socket.socket) -> None:
        with sock, contextlib.suppress(OSError):  # the client may have disconnected
            try:
                raw = worker_api.done(self._answer(request))
            except KeelError as error:
                raw = worker_api.refused(refusals.refusal_of(error))
            finally:
                self._slots.release()
            sock.settimeout(REQUEST_SECONDS)
            sock.send(raw)


class WorkerClient:
    def __init__(self, path: Path, *, answer_seconds: float = ANSWER_SECONDS) -> None:
        self._path = path
        self._answer_seconds = answer_seconds

    def __call__(self, request: str) -> bytes:
        """Return the raw response. A request that has no response never fails (P1)."""
        try:
            return self._send(request)
        except OSError as error:
            why = error.strerror or "the worker does not respond"
            if request not in worker_api.ANSWERED:
                log.warning(
                    "cannot send the request %s to the worker: %s. A timer will start that work",
                    request,
                    why,
                )
                return b""
            if isinstance(error, TimeoutError):
                raise DeadlinePassed(f"the request {request}", "keel-passes.service") from error
            problem = f"cannot connect to {PASSES_SOCKET}: {why}"
            argv = ["systemctl", "status", PASSES_SOCKET]
            raise ProcFailed(argv, 1, why, summary=problem) from error

    def _send(self, request: str) -> bytes:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
            sock.settimeout(SEND_SECONDS)
            sock.connect(str(self._path))
            sock.send(request.encode())
            if request not in worker_api.ANSWERED:
                return b""
            sock.settimeout(self._answer_seconds)
            return sock.recv(worker_api.MAX_ANSWER_BYTES)


def ping(path: Path) -> None:
    """Raise KeelError unless the worker responds. A busy worker closes the connection."""
    WorkerClient(path, answer_seconds=PING_SECONDS)(worker_api.WorkerRequest.PING)


class WorkerUnits:
    """Replaces systemd in the channel's Host. It starts a few units through the worker (P2)."""

    def __init__(self, send: Callable[[str], object], requests: Mapping[str, str]) -> None:
        self._send = send
        self._requests = requests

    def start(self, *units: str, block: bool = True) -> None:
        if block or not set(units) <= self._requests.keys():
            raise Internal(f"the channel is not allowed to start {', '.join(units)}")
        for unit in units:
            self._send(self._requests[unit])

    def __getattr__(self, name: str) -> NoReturn:
        raise Internal(f"the channel is not allowed to call `{name}` on systemd's units")
