"""The registrar's datagrams and checks, on the loopback."""

import socket
import threading
from ipaddress import IPv4Address

import pytest

from keel.system.clock import SystemClock
from keel.system.service_sockets import UdpAndTcp
from keel.values.types import LOCALHOST

REQUEST = "GET / HTTP/1.1\r\n\r\n"


@pytest.fixture
def port():
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        probe.bind(("::1", 0))
        return probe.getsockname()[1]


@pytest.fixture
def sockets(port):
    with UdpAndTcp(SystemClock(), LOCALHOST, port=port) as opened:
        yield opened


def test_only_a_datagram_from_the_registrars_port_counts(sockets, port):
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as stranger:
        stranger.sendto(b"false", ("::1", port))
    sockets.send(LOCALHOST, b"true")
    assert list(sockets.receive(5, max_bytes=100)) == [(LOCALHOST, b"true")]


def ask(sockets, answer, *, closes=True):
    has_asked = threading.Event()

    def serve():
        with server.accept()[0] as connection:
            connection.recv(100)
            connection.sendall(answer)
            has_asked.wait(0 if closes else 20)

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve).start()
        try:
            address, port = IPv4Address("127.0.0.1"), server.getsockname()[1]
            return sockets.ask(address, port, REQUEST, seconds=20 if closes else 0.3)
        finally:
            has_asked.set()


@pytest.mark.parametrize(
    ("answer", "status"),
    [(b"HTTP/1.0 204 No Content\r\n\r\n", 204), (b"SSH-2.0\r\n", None), (b"", None)],
)
def test_a_check_gets_the_status(sockets, answer, status):
    assert ask(sockets, answer) == status


def test_a_silent_server_times_out_and_a_closed_port_is_an_error(sockets, port):
    with pytest.raises(TimeoutError):
        ask(sockets, b"", closes=False)
    with pytest.raises(ConnectionRefusedError):
        sockets.ask(LOCALHOST, port, None, seconds=20)
