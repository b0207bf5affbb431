"""Finds etcd's dead peer connections in the kernel's TCP table, and closes them.

The read timeout of etcd's rafthttp has no effect in 3.5.16. After a link failure, a writer backs
off for up to two minutes, and a reader waits up to 15 s for a keepalive probe. If the connection is
closed during the failure, etcd keeps dialing, and recovers with the first packet that gets through.

Invariants:
* A connection counts as dead if a keepalive probe gets no response for 5 s. etcd's streams carry
  heartbeats, so the kernel never probes a working stream.
* A connection also counts as dead after four retransmissions, which take 7 s at a round trip of 250
  ms. A packet loss of 2% is very unlikely to cause that.
* Only connections on etcd's peer port within the mesh are closed. The sysctls `tcp_retries2` and
  `tcp_rto_max_ms` would affect every program on the host.
"""

import sys
from collections.abc import Iterator
from ipaddress import IPv6Address, IPv6Network
from pathlib import Path

from msgspec import Struct

from keel.ports import Processes
from keel.system.files import disk_errors

ESTABLISHED = "01"
RETRANSMITS = "01"
KEEPALIVE = "02"
PROBE_TICKS = 1000
"""The time left on the keepalive timer, in 1/100 s, 5 s after a probe. Probes are 15 s apart."""
RETRANSMISSIONS = 4


class Connection(Struct, frozen=True, kw_only=True):
    """The two endpoints of a connection, in the syntax of `ss`."""

    local: str
    remote: str


def close_dead_connections(
    proc: Processes, prefix: IPv6Network, port: int, *, root: Path = Path("/")
) -> tuple[Connection, ...]:
    """Close the dead connections, and return those that the kernel actually closed."""
    table = root / "proc/net/tcp6"
    with disk_errors(table):
        text = table.read_text()
    return tuple(dead for dead in find_dead(text, prefix, port) if _kill(proc, dead))


def _kill(proc: Processes, connection: Connection) -> bool:
    """Close a connection. Returns False if the connection is gone or the kernel cannot close it.
    `ss` prints only the connections that it closed."""
    argv = ["ss", "-K", "-H", "-n", "-t", "src", connection.local, "dst", connection.remote]
    return bool(proc.run(argv, check=False).stdout.strip())


def find_dead(table: str, prefix: IPv6Network, port: int) -> Iterator[Connection]:
    """Yield the dead connections in the text of /proc/net/tcp6."""
    for line in table.splitlines()[1:]:
        _, local, remote, state, _, timer, retries, _, unanswered, *_ = line.split()
        kind, left = timer.split(":")
        probed = kind == KEEPALIVE and unanswered != "0" and int(left, 16) <= PROBE_TICKS
        stalled = kind == RETRANSMITS and int(retries, 16) >= RETRANSMISSIONS
        if state != ESTABLISHED or not (probed or stalled):
            continue
        near, near_port = _parse_address(local)
        far, far_port = _parse_address(remote)
        if port in (near_port, far_port) and far in prefix:
            yield Connection(local=f"[{near}]:{near_port}", remote=f"[{far}]:{far_port}")


def _parse_address(text: str) -> tuple[IPv6Address, int]:
    """Parse four 32-bit words in host byte order and a port. All are hexadecimal."""
    words, port = text.split(":")
    raw = b"".join(
        int(words[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(words), 8)
    )
    return IPv6Address(raw), int(port, 16)
