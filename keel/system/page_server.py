"""Serves one page on the loopback address.

Invariants:
* The server listens only on 127.0.0.1.
* Every local user can connect there. So the page's path is a secret, which is new for each server.
* A request changes nothing and starts no work. The response is the page that was published last.
* The Host header must name the loopback. Otherwise any website could read the page through the
  operator's browser, by resolving its own name to 127.0.0.1 (DNS rebinding).
* (P1) The size of a request, the duration of a connection and the number of connections are
  limited. http.server limits only the size, and allows 6 MB.
* A response never repeats any part of the request.
"""

import os
import re
import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from io import BytesIO
from socketserver import ThreadingTCPServer
from typing import Any

from keel.ports import Clock, Deadline
from keel.ports.page_server import Page, PageServer
from keel.results.errors import Refused

LOOPBACK = "127.0.0.1"
MAX_REQUEST_BYTES = 32 * 1024  # A browser also sends the cookies of other servers on localhost.
MAX_CONNECTIONS = 32
CONNECTION_SECONDS = 10.0
SECRET_BYTES = 16
STOP_SECONDS = 0.05  # The longest wait for the server's end.

_END_OF_HEAD = b"\r\n\r\n"
# Any port is accepted, because `ssh -L` may forward from another port.
_LOOPBACK_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?", re.ASCII | re.I)
_HEADERS = {
    "Allow": "GET, HEAD",
    "Cache-Control": "no-store",
    "Connection": "close",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
_EXPLANATIONS: dict[int, str] = {
    HTTPStatus.NOT_FOUND: "Open the whole URL that `keel mesh page` has printed last.",
    HTTPStatus.NOT_IMPLEMENTED: "The page is read-only.",
    HTTPStatus.MISDIRECTED_REQUEST: "Open the page as localhost or as 127.0.0.1.",
    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE: "The request is too large.",
}


@contextmanager
def serve(port: int, first: Page, clock: Clock) -> Iterator[PageServer]:
    try:
        server = _Server(port, first, clock)
    except OSError as error:
        raise Refused(
            "page-port",
            f"cannot listen on {LOOPBACK}:{port}: {os.strerror(error.errno or 0).lower()}",
            "choose another port with --port. `keel mesh page --port 0` selects a free port",
        ) from error
    with server:
        threading.Thread(target=server.serve_forever, args=(STOP_SECONDS,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class _Server(ThreadingTCPServer):
    """ThreadingHTTPServer would look up the address's name, and so wait for DNS."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = MAX_CONNECTIONS

    def __init__(self, port: int, page: Page, clock: Clock) -> None:
        super().__init__((LOOPBACK, port), _Handler)
        self.port = self.server_address[1]
        self.path = f"/{secrets.token_hex(SECRET_BYTES)}"
        self.url = f"http://{LOOPBACK}:{self.port}{self.path}"
        self.page = page
        self.clock = clock
        self._free_connections = threading.Semaphore(MAX_CONNECTIONS)

    def publish(self, page: Page) -> None:
        self.page = page

    def verify_request(self, *_: object, **__: object) -> bool:
        return self._free_connections.acquire(blocking=False)

    def finish_request(self, request: Any, client_address: Any) -> None:
        try:
            with suppress(OSError):  # This includes the timeout.
                super().finish_request(request, client_address)
        finally:
            self._free_connections.release()


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    protocol_version = "HTTP/1.1"
    default_request_version = ""  # The default is HTTP/0.9, whose responses have no headers.

    def handle(self) -> None:
        """Read up to the end of the headers, within the limits (P1), before they are parsed."""
        clock = self.server.clock
        deadline = Deadline.after(clock, CONNECTION_SECONDS)
        self._received = b""
        while _END_OF_HEAD not in self._received and len(self._received) < MAX_REQUEST_BYTES:
            self.connection.settimeout(deadline.timeout(clock))
            if not (more := self.connection.recv(MAX_REQUEST_BYTES - len(self._received))):
                return
            self._received += more
        self.connection.settimeout(deadline.timeout(clock))
        self.rfile = BytesIO(self._received)
        self.handle_one_request()

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if _END_OF_HEAD not in self._received:
            self.send_error(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
        elif not self.request_version.startswith("HTTP/1."):
            self.send_error(HTTPStatus.BAD_REQUEST)
        elif not _LOOPBACK_HOST.fullmatch(",".join(self.headers.get_all("Host", ())).strip()):
            self.send_error(HTTPStatus.MISDIRECTED_REQUEST)
        elif not secrets.compare_digest(path.encode(), self.server.path.encode()):
            self.send_error(HTTPStatus.NOT_FOUND)
        else:
            page = self.server.page
            self._respond(HTTPStatus.OK, "text/html", page.html, page.policy)

    do_HEAD = do_GET

    def send_error(self, code: int, *_: object, **__: object) -> None:
        """The texts of http.server quote the request."""
        text = _EXPLANATIONS.get(code, "The request is not valid HTTP.")
        self._respond(code, "text/plain", f"{text}\n".encode(), self.server.page.policy)

    def _respond(self, status: int, content_type: str, body: bytes, policy: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        # Browsers accept frame-ancestors only in a header, so the page's own policy lacks it.
        self.send_header("Content-Security-Policy", f"{policy}; frame-ancestors 'none'")
        for name, value in _HEADERS.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log nothing, because a request contains the secret."""
