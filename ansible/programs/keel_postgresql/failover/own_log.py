"""Reads the log on this host's disk, whether or not the server runs.

Invariant: a log that cannot be read may have commits.
"""

from __future__ import annotations

import re

from keel_postgresql.failover.rule import Position
from keel_postgresql.host import Host

END_OF_LOG = re.compile(
    "error in WAL record|could not find a valid record|invalid WAL segment size"
)
"""What pg_waldump says after the last record, or about a segment that has not been used yet."""


def segments(host: Host) -> list[str]:
    names = (path.name for path in host.layout.wal.glob("*"))
    return sorted(name for name in names if re.fullmatch("[0-9A-F]{24}", name))


def timeline(host: Host) -> int:
    """Return the latest timeline of which this host has log, or 0."""
    return max((int(name[:8], 16) for name in segments(host)), default=0)


def may_have_commits_after(host: Host, position: Position) -> bool:
    """Return whether a transaction may have ended after this position. Raises Failure."""
    if (own := timeline(host)) != position.timeline:
        return own == 0 or own > position.timeline
    names, wal = segments(host), host.layout.wal
    high, low = divmod(position.offset, 1 << 32)
    size = max((wal / name).stat().st_size for name in (names[0], names[-1]))
    first = f"{own:08X}{high:08X}{low // size:08X}"
    if first not in names:  # The log ends before the position, or a checkpoint has removed it.
        return first < names[-1]
    done = host.run(
        *(host.layout.bin / "pg_waldump", f"--path={wal}", f"--start={high:X}/{low:X}"),
        *("--rmgr=Transaction", "--limit=1", first, names[-1]),
        environment={"LC_ALL": "C"},
    )
    return bool(done.output.strip()) or not (done.status == 0 or END_OF_LOG.search(done.errors))
