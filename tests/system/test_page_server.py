"""The server of `keel mesh page`, on a real socket."""

import socket
import time
from contextlib import ExitStack, suppress
from urllib.parse import urlsplit

import pytest

from keel.ports.page_server import Page
from keel.results.errors import Refused
from keel.system.clock import SystemClock
from keel.system.page_server import CONNECTION_SECONDS, MAX_CONNECTIONS, MAX_REQUEST_BYTES, serve

PAGE = Page(html=b"<p>the page", policy="default-src 'none'")
GET = "GET /PAGE HTTP/1.1\r\nHost: localhost\r\n\r\n"


class HastyClock(SystemClock):
    """Half of a connection's time passes between two readings."""

    seconds = 0.0

    def monotonic(self):
        self.seconds += CONNECTION_SECONDS / 2
        return self.seconds


@pytest.fixture
def server():
    with serve(0, PAGE, SystemClock()) as running:
        yield running


def connect(server):
    return socket.create_connection(("127.0.0.1", server.port), timeout=30)


def path_of(server):
    return urlsplit(server.url).path


def encoded(server, request):
    return request.replace("/PAGE", path_of(server)).encode()


def ask(server, request):
    """Return the response, which is empty if the server closes the connection without one."""
    with connect(server) as client, suppress(ConnectionError):
        client.sendall(encoded(server, request))
        return client.makefile("rb").read().decode()
    return ""


def test_the_response_is_the_page_that_was_published_last(server):
    head, _, body = ask(server, GET).partition("\r\n\r\n")
    assert body == "<p>the page"
    assert set(head.split("\r\n")) >= {
        "HTTP/1.1 200 OK",
        "Content-Type: text/html; charset=utf-8",
        "Content-Length: 11",
        "Content-Security-Policy: default-src 'none'; frame-ancestors 'none'",
        "Cache-Control: no-store",
    }
    assert ask(server, GET.replace("GET", "HEAD")) == f"{head}\r\n\r\n"
    server.publish(Page(html=b"newer", policy=PAGE.policy))
    assert ask(server, GET).endswith("\r\n\r\nnewer")


@pytest.mark.parametrize("host", ["127.0.0.1:4781", "LOCALHOST:8080", "[::1]:8080", "127.0.0.1"])
def test_the_loopback_is_accepted_with_any_port(server, host):
    assert ask(server, GET.replace("localhost", host)).endswith("the page")


REJECTED = {
    "other-host": (GET.replace("localhost", "rebound.example"), 421),
    "longer-host": (GET.replace("localhost", "localhost.example"), 421),
    "two-hosts": (GET.replace("Host:", "Host: rebound.example\r\nHost:"), 421),
    "no-host": ("GET / HTTP/1.0\r\n\r\n", 421),
    "proxy-request": (GET.replace("/PAGE", "http://rebound.example/PAGE"), 404),
    "not-http": ("example\r\n\r\n", 400),
    "post": (GET.replace("GET", "POST"), 501),
    "other-method": (GET.replace("GET", "example"), 501),
    "no-version": (GET.replace(" HTTP/1.1", ""), 400),
    "other-version": (GET.replace("1.1", "example"), 400),
    "path-not-ascii": (GET.replace("/PAGE", "/\u00fc"), 404),
    "other-path": (GET.replace("/PAGE", "/../example"), 404),
    "no-secret": (GET.replace("/PAGE", "/"), 404),
    "longer-secret": (GET.replace("/PAGE", "/PAGE0"), 404),
    "too-large": ("GET /".ljust(MAX_REQUEST_BYTES, "x"), 431),
    "too-large-header": ("GET / HTTP/1.1\r\nCookie: ".ljust(MAX_REQUEST_BYTES, "x"), 431),
}


@pytest.mark.parametrize(("sent", "status"), REJECTED.values(), ids=REJECTED)
def test_any_other_request_is_rejected_and_not_repeated(server, capsys, sent, status):
    response = ask(server, sent)
    assert response.startswith(f"HTTP/1.1 {status} ")
    assert "<p>" not in response
    assert "example" not in response
    assert path_of(server) not in response
    assert capsys.readouterr() == ("", "")


def test_only_the_url_of_this_server_opens_the_page(server):
    assert server.url.startswith(f"http://127.0.0.1:{server.port}/")
    assert len(path_of(server)) > 32
    with serve(0, PAGE, SystemClock()) as other:
        for path in (path_of(other), path_of(server)[:-1]):
            assert ask(server, GET.replace("/PAGE", path)).startswith("HTTP/1.1 404 ")


def test_the_server_listens_on_no_other_address(server):
    """A server on all addresses would also occupy the port on 127.0.0.2."""
    with socket.create_server(("127.0.0.2", server.port)) as beside:
        assert beside.getsockname() == ("127.0.0.2", server.port)


def test_a_client_that_keeps_sending_is_disconnected_at_the_deadline():
    with serve(0, PAGE, HastyClock()) as server, connect(server) as client:
        client.sendall(b"GET / HTTP/1.1\r\n")
        client.settimeout(CONNECTION_SECONDS / 4)
        assert client.recv(1) == b""


def test_silent_clients_block_nobody_below_the_limit_and_after_they_have_left(server):
    with ExitStack() as clients:
        for _ in range(MAX_CONNECTIONS - 1):
            clients.enter_context(connect(server))
        last = clients.enter_context(connect(server))
        assert ask(server, GET) == ""
        last.sendall(encoded(server, GET))
        assert last.makefile("rb").read().endswith(b"the page")
    deadline = time.monotonic() + CONNECTION_SECONDS / 2
    while not ask(server, GET):
        assert time.monotonic() < deadline


def test_a_port_in_use_is_refused_and_is_free_again_after_the_end():
    with serve(0, PAGE, SystemClock()) as server:
        assert ask(server, GET)
        with pytest.raises(Refused, match="address already in use"), ExitStack() as second:
            second.enter_context(serve(server.port, PAGE, SystemClock()))
    with serve(server.port, PAGE, SystemClock()) as again:
        assert ask(again, GET).endswith("the page")
