"""Reads one HTTP response from a member, with limits on its total size and time.

http.client is not used, because it limits only single reads and is slow to import.
"""

import re
import socket
from ipaddress import IPv4Address, IPv6Address

from keel.ports import Clock, Deadline

MAX_HEAD_BYTES = 8192
STATUS = re.compile(rb"HTTP/1\.[01] ([0-9]{3})\b")
LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*([0-9]{1,9})[ \t]*\r\n", re.IGNORECASE)


class TooLarge(Exception):
    """The response exceeds the size limit."""


def connect(address: IPv6Address | IPv4Address, port: int, timeout_seconds: float) -> socket.socket:
    """Open a TCP connection. `socket.create_connection` would load the IDNA codec for this."""
    sock = socket.socket(socket.AF_INET6 if address.version == 6 else socket.AF_INET)
    try:
        sock.settimeout(timeout_seconds)
        sock.connect((address.compressed, port))
    except OSError:
        sock.close()
        raise
    return sock


def read_answer(
    sock: socket.socket, clock: Clock, deadline: Deadline, *, max_bytes: int
) -> tuple[int, bytes]:
    """Return the status and the body. Without Content-Length, the body ends with the connection.
    Raises OSError if the response is late, truncated or not HTTP."""

    def receive() -> bytes:
        sock.settimeout(deadline.timeout(clock))
        return sock.recv(1 << 16)

    data = bytearray()
    while (start := data.find(b"\r\n\r\n") + 4) < 4:
        more = receive()
        if not more or len(data) > MAX_HEAD_BYTES:
            raise ConnectionAbortedError("no complete HTTP header was received")
        data += more
    status = STATUS.match(data)
    length = LENGTH.search(data, 0, start)
    if status is None:
        raise ConnectionAbortedError("the response is not HTTP")
    size = int(length[1]) if length else None
    if size is not None and size > max_bytes:
        raise TooLarge
    while size is None or len(data) < start + size:
        if len(data) - start > max_bytes:
            raise TooLarge
        more = receive()
        if not more and size is not None:
            raise ConnectionAbortedError("the response is truncated")
        if not more:
            break
        data += more
    return int(status[1]), bytes(data[start:])
