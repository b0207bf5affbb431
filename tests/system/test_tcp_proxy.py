"""etcd's proxy, between real sockets on the loopback."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor

from keel.system import tcp_proxy

PATIENCE_SECONDS = 60


def through_proxy(talk):
    """Call talk(connect, server). The proxy has room for one connection, so a leak blocks it."""

    async def main(listener, server):
        def connect():
            return socket.create_connection(listener.getsockname(), PATIENCE_SECONDS)

        async with asyncio.TaskGroup() as tasks:
            proxy = tasks.create_task(tcp_proxy.serve([listener], server.getsockname()[1], limit=1))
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
