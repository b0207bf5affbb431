"""Finds etcd's dead peer connections in the kernel's TCP table, and ends them.

rafthttp's read timeout has no effect. After a cut, a writer backs off for up to two minutes, and a
reader waits up to 15 s for a keepalive probe. If the connection is ended during the cut, etcd keeps
dialling and is back with the first packet that gets through.

(T1) A connection is dead when a keepalive probe goes unanswered for 5 s. etcd's streams carry
     heartbeats, so a live one is never probed.
(T2) It is also dead after four retransmissions: 7 s at a round trip of 250 ms. A loss of 2 % does
     not cause that by chance.
(T3) Only etcd's peer port within the mesh is touched. `tcp_retries2` and `tcp_rto_max_ms` would
     affect every program of the host.
"""

import sys
from collections.abc import Iterator
from ipaddress import IPv6Address, IPv6Network
from pathlib import Path

from msgspec import Struct

from keel.ports import Processes
from keel.system.files import disk_errors

ESTABLISHED = "01"
RETRANSMITS, KEEPALIVE = "01", "02"
PROBE_TICKS = 1000
"""The keepalive timer, in 1/100 s, when 5 of the 15 s between two probes have passed."""
RETRANSMISSIONS = 4


class Connection(Struct, frozen=True, kw_only=True):
    """Both ends, as `ss` takes them."""

    local: str
    remote: str


def end_dead(
    proc: Processes, prefix: IPv6Network, port: int, *, root: Path = Path("/")
) -> tuple[Connection, ...]:
    """End the dead connections, and return those that the kernel did end."""
    table = root / "proc/net/tcp6"
    with disk_errors(table):
        text = table.read_text()
    return tuple(dead for dead in find_dead(text, prefix, port) if _kill(proc, dead))


def _kill(proc: Processes, connection: Connection) -> bool:
    """False if the connection is gone or the kernel cannot do it: `ss` prints what it ended."""
    argv = ["ss", "-K", "-H", "-n", "-t", "src", connection.local, "dst", connection.remote]
    return bool(proc.run(argv, check=False).stdout.strip())


def find_dead(table: str, prefix: IPv6Network, port: int) -> Iterator[Connection]:
    """The dead connections in the text of /proc/net/tcp6."""
    for line in table.splitlines()[1:]:
        _, local, remote, state, _, timer, retries, _, unanswered, *_ = line.split()
        kind, left = timer.split(":")
        probed = kind == KEEPALIVE and unanswered != "0" and int(left, 16) <= PROBE_TICKS
        writes = kind == RETRANSMITS and int(retries, 16) >= RETRANSMISSIONS
        if state != ESTABLISHED or not (probed or writes):
            continue
        (near, near_port), (far, far_port) = _parse_address(local), _parse_address(remote)
        if port in (near_port, far_port) and far in prefix:
            yield Connection(local=f"[{near}]:{near_port}", remote=f"[{far}]:{far_port}")


def _parse_address(text: str) -> tuple[IPv6Address, int]:
    """Four 32-bit words in host byte order, and a port, all in hex."""
    words, port = text.split(":")
    raw = b"".join(
        int(words[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(words), 8)
    )
    return IPv6Address(raw), int(port, 16)
