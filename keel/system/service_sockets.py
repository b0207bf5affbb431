"""The registrar's UDP socket, and the connections of its checks."""

import select
import socket
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from typing import Self

from keel.ports import CHANNEL_PORT, Clock, Deadline
from keel.system import http_answer

IP_FREEBIND = 15  # The mesh's interface may come up later.
MAX_DATAGRAMS = 512  # in one call, so that a flood delays no check
MAX_ANSWER_BYTES = 1 << 20


class UdpAndTcp:
    """The registrars use the channel's port number on both sides. So a firewall that admits
    replies also admits their datagrams."""

    def __init__(self, clock: Clock, address: IPv6Address, *, port: int = CHANNEL_PORT) -> None:
        self._clock = clock
        self._port = port
        self._udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._udp.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        self._udp.bind((address.compressed, port))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._udp.close()

    def send(self, address: IPv6Address, raw: bytes) -> None:
        with suppress(OSError):
            self._udp.sendto(raw, (address.compressed, self._port))

    def receive(self, seconds: float, *, max_bytes: int) -> Iterator[tuple[IPv6Address, bytes]]:
        select.select([self._udp], [], [], seconds)
        with suppress(BlockingIOError):
            for _ in range(MAX_DATAGRAMS):
                raw, (source, port, *_) = self._udp.recvfrom(max_bytes)
                if port == self._port:
                    yield IPv6Address(source), raw

    def ask(
        self, address: IPv6Address | IPv4Address, port: int, request: str | None, *, seconds: float
    ) -> int | None:
        deadline = Deadline.after(self._clock, seconds)
        with http_answer.connect(address, port, seconds) as sock:
            if request is None:
                return None
            sock.sendall(request.encode())
            # The body is read, because a server logs an error for a client that leaves early.
            answer = bytearray()
            with suppress(OSError):
                while len(answer) < MAX_ANSWER_BYTES:
                    sock.settimeout(deadline.timeout(self._clock))
                    if not (more := sock.recv(1 << 16)):
                        break
                    answer += more
        if not answer:
            deadline.timeout(self._clock)
        status = http_answer.STATUS.match(answer)
        return int(status[1]) if status else None
