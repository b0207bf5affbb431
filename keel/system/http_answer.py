"""Reads one HTTP answer, a member's or etcd's, within a total size and a total time.

http.client bounds only single reads, and is slow to import.
"""

import re
import socket

from keel.ports import Clock, Deadline

MAX_HEAD_BYTES = 8192
STATUS = re.compile(rb"HTTP/1\.[01] ([0-9]{3})\b")
LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*([0-9]{1,9})[ \t]*\r\n", re.IGNORECASE)


class TooLarge(Exception):
    """The answer has more bytes than are allowed."""


def read_answer(
    sock: socket.socket, clock: Clock, deadline: Deadline, *, max_bytes: int
) -> tuple[int, bytes]:
    """Status and body; without Content-Length the body ends with the connection. OSError if the
    answer is late, cut short or not HTTP."""

    def receive() -> bytes:
        sock.settimeout(deadline.timeout(clock))
        return sock.recv(1 << 16)

    data = bytearray()
    while (start := data.find(b"\r\n\r\n") + 4) < 4:
        more = receive()
        if not more or len(data) > MAX_HEAD_BYTES:
            raise ConnectionAbortedError("no head of an HTTP answer")
        data += more
    status, length = STATUS.match(data), LENGTH.search(data, 0, start)
    if status is None:
        raise ConnectionAbortedError("not HTTP")
    size = int(length[1]) if length else None
    if size is not None and size > max_bytes:
        raise TooLarge
    while size is None or len(data) < start + size:
        if len(data) - start > max_bytes:
            raise TooLarge
        more = receive()
        if not more and size is not None:
            raise ConnectionAbortedError("it ended before its answer did")
        if not more:
            break
        data += more
    return int(status[1]), bytes(data[start:])
