"""Serves one page on the loopback address.

http.server is not used, because it limits neither a connection's duration nor the number of
connections.

Invariants:
* The server listens only on 127.0.0.1.
* Every local user can connect there. So the page's path is a secret, which is new for each server.
* A request changes nothing and starts no work. The response is the page that was published last.
* The Host header must name the loopback. Otherwise any website could read the page through the
  operator's browser, by resolving its own name to 127.0.0.1 (DNS rebinding).
* (P1) The size of a request, the duration of a connection and the number of connections are
  limited.
* A response never repeats any part of the request.
"""

import os
import re
import secrets
import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus

from keel.errors import Refused
from keel.ports import Clock, Deadline
from keel.ports.page_server import Page, PageServer

LOOPBACK = "127.0.0.1"
MAX_REQUEST_BYTES = 32 * 1024  # A browser also sends the cookies of other servers on localhost.
MAX_CONNECTIONS = 32
CONNECTION_SECONDS = 10.0
SECRET_BYTES = 16

_END_OF_HEAD = b"\r\n\r\n"
_REQUEST_LINE = re.compile(rb"([A-Z]+) (/[!-~]*) HTTP/1\.[01]")
# Any port is accepted, because `ssh -L` may forward from another port.
_LOOPBACK_HOST = re.compile(rb"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?")
_HEADERS = (
    "Allow: GET, HEAD",
    "Cache-Control: no-store",
    "Connection: close",
    "Cross-Origin-Resource-Policy: same-origin",
    "Referrer-Policy: no-referrer",
    "X-Content-Type-Options: nosniff",
)
_EXPLANATIONS = {
    HTTPStatus.BAD_REQUEST: "The request is not valid HTTP.",
    HTTPStatus.NOT_FOUND: "Open the whole URL that `keel mesh page` has printed last.",
    HTTPStatus.METHOD_NOT_ALLOWED: "The page is read-only.",
    HTTPStatus.MISDIRECTED_REQUEST: "Open the page as localhost or as 127.0.0.1.",
    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE: "The request is too large.",
}


@contextmanager
def serve(port: int, first: Page, clock: Clock) -> Iterator[PageServer]:
    try:
        listening = socket.create_server((LOOPBACK, port))
    except OSError as error:
        raise Refused(
            "page-port",
            f"cannot listen on {LOOPBACK}:{port}: {os.strerror(error.errno or 0).lower()}",
            "choose another port with --port. `keel mesh page --port 0` selects a free port",
        ) from error
    stopped, stop = socket.socketpair()
    with listening, stopped:
        server = _Server(listening, first, clock)
        accepting = threading.Thread(target=server.accept_until, args=(stopped,), daemon=True)
        accepting.start()
        try:
            yield server
        finally:
            stop.close()
            accepting.join()


class _Server:
    """Runs one thread for each connection, so that a slow client does not delay other clients."""

    def __init__(self, listening: socket.socket, page: Page, clock: Clock) -> None:
        self.port: int = listening.getsockname()[1]
        self._path = f"/{secrets.token_hex(SECRET_BYTES)}"
        self.url = f"http://{LOOPBACK}:{self.port}{self._path}"
        self._listening = listening
        self._page = page
        self._clock = clock
        self._free_connections = threading.Semaphore(MAX_CONNECTIONS)

    def publish(self, page: Page) -> None:
        self._page = page

    def accept_until(self, stopped: socket.socket) -> None:
        self._listening.setblocking(False)
        while stopped not in select.select((self._listening, stopped), (), ())[0]:
            with suppress(OSError):  # The client may have disconnected already.
                client, _ = self._listening.accept()
                if self._free_connections.acquire(blocking=False):
                    threading.Thread(target=self._answer, args=(client,), daemon=True).start()
                else:
                    client.close()  # There are too many connections.

    def _answer(self, client: socket.socket) -> None:
        deadline = Deadline.after(self._clock, CONNECTION_SECONDS)
        try:
            with client, suppress(OSError):  # This includes the timeout.
                request = self._receive(client, deadline)
                client.settimeout(deadline.timeout(self._clock))
                client.sendall(_response(request, self._path, self._page))
        finally:
            self._free_connections.release()

    def _receive(self, client: socket.socket, deadline: Deadline) -> bytes:
        """Read up to the end of the headers, or up to the size limit (P1)."""
        request = b""
        while _END_OF_HEAD not in request and len(request) < MAX_REQUEST_BYTES:
            client.settimeout(deadline.timeout(self._clock))
            received = client.recv(MAX_REQUEST_BYTES - len(request))
            if not received:
                raise ConnectionAbortedError
            request += received
        return request


def _status_for(request: bytes, path: str) -> HTTPStatus:
    head, is_complete, _ = request.partition(_END_OF_HEAD)
    if not is_complete:
        return HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
    first_line, *header_lines = head.split(b"\r\n")
    parsed = _REQUEST_LINE.fullmatch(first_line)
    if parsed is None:
        return HTTPStatus.BAD_REQUEST
    method, target = parsed.groups()
    headers = (line.lower().partition(b":") for line in header_lines)
    hosts = [value.strip() for name, _, value in headers if name == b"host"]
    # Another host name may come from a website that uses DNS rebinding.
    if len(hosts) != 1 or not _LOOPBACK_HOST.fullmatch(hosts[0]):
        return HTTPStatus.MISDIRECTED_REQUEST
    if method not in (b"GET", b"HEAD"):
        return HTTPStatus.METHOD_NOT_ALLOWED
    is_page = secrets.compare_digest(target.partition(b"?")[0], path.encode())
    return HTTPStatus.OK if is_page else HTTPStatus.NOT_FOUND


def _response(request: bytes, path: str, page: Page) -> bytes:
    status = _status_for(request, path)
    if status is HTTPStatus.OK:
        content_type = "text/html"
        body = page.html
    else:
        content_type = "text/plain"
        body = f"{_EXPLANATIONS[status]}\n".encode()  # The body repeats no part of the request.
    lines = (
        f"HTTP/1.1 {status.value} {status.phrase}",
        f"Content-Type: {content_type}; charset=utf-8",
        f"Content-Length: {len(body)}",
        # Browsers accept frame-ancestors only in a header, so the page's own policy lacks it.
        f"Content-Security-Policy: {page.policy}; frame-ancestors 'none'",
        *_HEADERS,
    )
    head = "\r\n".join(lines).encode() + _END_OF_HEAD
    return head if request.startswith(b"HEAD ") else head + body
