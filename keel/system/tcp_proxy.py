"""Passes each connection of the listening sockets to a port on [::1].

systemd-socket-proxyd cannot turn off Nagle's algorithm towards the server, and so adds 40 ms to
every request that a client writes in two parts (seen in systemd 257).

Invariants:
* The number of connections is limited, and each holds at most one chunk for each direction. Further
  clients wait in the socket's queue.
* A connection ends when the server closes it, so the server's timeouts apply to the client.
* (Y1) A connection ends if the client does not answer the server's hello in time. etcd would wait
  forever, so clients that never finish a TLS handshake would use up the limit of connections.
  Fixed in etcd 3.5.33: https://github.com/etcd-io/etcd/pull/22160
"""

import asyncio
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress

MAX_CONNECTIONS = 1024
CHUNK_BYTES = 32 << 10
HANDSHAKE_SECONDS = 10.0


async def serve(
    listeners: Iterable[socket.socket],
    port: int,
    limit: int = MAX_CONNECTIONS,
    handshake_seconds: float = HANDSHAKE_SECONDS,
) -> None:
    """Run until cancelled. The listeners share `limit`, and each one counts as a connection."""
    free = asyncio.Semaphore(limit)
    async with asyncio.TaskGroup() as tasks:
        for listener in listeners:
            tasks.create_task(_accept(listener, port, free, handshake_seconds))


async def _accept(
    listener: socket.socket, port: int, free: asyncio.Semaphore, handshake_seconds: float
) -> None:
    listener.setblocking(False)
    async with asyncio.TaskGroup() as connections:
        while True:
            await free.acquire()
            client, _ = await asyncio.get_running_loop().sock_accept(listener)
            connection = connections.create_task(_connect(client, port, handshake_seconds))
            connection.add_done_callback(lambda _: free.release())


class _Handshake:
    """Lifts a connection's deadline at the end of its TLS handshake (Y1).

    The proxy sees only the order of the bytes. The client says hello, and the server replies. The
    client's next bytes contain its certificate, and the server closes the connection if the
    certificate is wrong. A client that stalls in the middle of those bytes is not detected.
    """

    def __init__(self, deadline: asyncio.Timeout) -> None:
        self._deadline = deadline
        self._has_server_replied = False

    def note_server_bytes(self) -> None:
        self._has_server_replied = True

    def note_client_bytes(self) -> None:
        if self._has_server_replied and not self._deadline.expired():
            self._deadline.reschedule(None)


async def _connect(client: socket.socket, port: int, handshake_seconds: float) -> None:
    """If the server is down or the deadline passes, the client sees its connection closed."""
    with suppress(OSError), client, socket.socket(socket.AF_INET6) as server:
        for each in (client, server):
            each.setblocking(False)
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(server, ("::1", port))
        async with asyncio.timeout(handshake_seconds) as deadline, asyncio.TaskGroup() as tasks:
            handshake = _Handshake(deadline)
            requests = tasks.create_task(_copy(client, server, handshake.note_client_bytes))
            await _copy(server, client, handshake.note_server_bytes)
            requests.cancel()  # The connection ends when the server closes it.


async def _copy(source: socket.socket, target: socket.socket, note: Callable[[], None]) -> None:
    """Copy until the source ends or either socket fails, and pass the end on."""
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while chunk := await loop.sock_recv(source, CHUNK_BYTES):
            note()
            await loop.sock_sendall(target, chunk)
            await asyncio.sleep(0)  # Neither call yields to other connections while data flows.
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
