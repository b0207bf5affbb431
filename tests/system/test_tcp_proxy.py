"""etcd's proxy, between real sockets on the loopback."""

import asyncio
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from keel.system import tcp_proxy

PATIENCE_SECONDS = 60
SHORT_SECONDS = 1.0


def through_proxy(talk, handshake_seconds=2 * PATIENCE_SECONDS):
    """Call talk(connect, server). The proxy has room for one connection, so a leak blocks it."""

    async def main(listener, server):
        def connect():
            return socket.create_connection(listener.getsockname(), PATIENCE_SECONDS)

        async with asyncio.TaskGroup() as tasks:
            port = server.getsockname()[1]
            proxy = tasks.create_task(tcp_proxy.serve([listener], port, 1, handshake_seconds))
            await asyncio.to_thread(talk, connect, server)
            proxy.cancel()

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.socket(socket.AF_INET6) as server,
    ):
        server.bind(("::1", 0))
        server.settimeout(PATIENCE_SECONDS)
        asyncio.run(main(listener, server))


def read_all(connection):
    connection.settimeout(PATIENCE_SECONDS)
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))


def test_a_large_request_is_answered_after_the_client_has_closed_its_direction():
    data = bytes(range(256)) * 40_000

    def reverse(server):
        with server.accept()[0] as connection:
            connection.sendall(read_all(connection)[::-1])

    def talk(connect, server):
        server.listen()
        with ThreadPoolExecutor() as pool, connect() as client:
            pool.submit(reverse, server)
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
            assert read_all(client) == data[::-1]

    through_proxy(talk)


def test_a_server_that_is_down_or_has_closed_frees_the_place_of_a_client_that_stays():
    def talk(connect, server):
        with connect() as refused:
            assert read_all(refused) == b""
            server.listen()
            with connect() as first, connect() as second:
                for client in (first, second):
                    with server.accept()[0] as connection:
                        connection.sendall(b"bye")
                    assert read_all(client) == b"bye"

    through_proxy(talk)


def exchange(client, connection, turns):
    """The client and the server take turns to send one byte."""
    sender, receiver = client, connection
    for _ in range(turns):
        sender.sendall(b"x")
        assert receiver.recv(1) == b"x"
        sender, receiver = receiver, sender


@pytest.mark.parametrize("turns", [0, 1, 2], ids=["silent", "half a hello", "no certificate"])
def test_a_client_whose_handshake_stalls_loses_its_place(turns):
    def talk(connect, server):
        server.listen()
        with connect() as stalled, server.accept()[0] as connection, connect() as waiting:
            exchange(stalled, connection, turns)
            assert read_all(stalled) == read_all(connection) == b""
            with server.accept()[0] as second:
                exchange(waiting, second, 2)

    through_proxy(talk, SHORT_SECONDS)


def test_a_client_may_be_idle_after_its_handshake():
    def talk(connect, server):
        server.listen()
        with connect() as client, server.accept()[0] as connection:
            exchange(client, connection, 3)
            time.sleep(1.5 * SHORT_SECONDS)
            exchange(client, connection, 2)

    through_proxy(talk, SHORT_SECONDS)


def test_every_listener_is_served():
    def talk(listeners, server):
        for listener in listeners * 2:
            with socket.create_connection(listener.getsockname()[:2], PATIENCE_SECONDS) as client:
                with server.accept()[0] as connection:
                    connection.sendall(b"hello")
                assert read_all(client) == b"hello"

    async def main(listeners, server):
        proxy = asyncio.create_task(tcp_proxy.serve(listeners, server.getsockname()[1], limit=2))
        await asyncio.to_thread(talk, listeners, server)
        proxy.cancel()

    with (
        socket.create_server(("127.0.0.1", 0)) as ipv4,
        socket.create_server(("::1", 0), family=socket.AF_INET6) as ipv6,
        socket.create_server(("::1", 0), family=socket.AF_INET6) as server,
    ):
        server.settimeout(PATIENCE_SECONDS)
        asyncio.run(main([ipv4, ipv6], server))
