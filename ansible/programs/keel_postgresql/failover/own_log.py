"""Reads the log on this host's disk, whether or not the server runs.

Invariant: a log that cannot be read may have commits after any position.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress

from keel_postgresql import sql
from keel_postgresql.failover.rule import Commit, Position
from keel_postgresql.host import Host

END_OF_LOG = re.compile(
    "error in WAL record|could not find a valid record|invalid WAL segment size"
)
"""What pg_waldump says after the last record, or about a segment that has not been used yet."""
# A commit of a subscription has the publisher's time, which comes last in its line.
COMMIT = re.compile(
    r"tx: +(?P<xid>\d+), lsn: (?P<start>[^,]+), .* desc: COMMIT(?:_PREPARED (?P<prepared>\d+):)?"
    r".* (?P<time>\d{4}-\d\d-\d\d [\d:.]+) UTC"
)
NO_TIME = "2000-01-01 00:00:00.000000"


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


def is_in_use(host: Host, name: str) -> bool:
    """A segment that waits for its reuse has a new name, but its header has the old position."""
    with suppress(OSError), (host.layout.wal / name).open("rb") as file:
        position = int.from_bytes(file.read(16)[8:], sys.byteorder)
        size = file.seek(0, os.SEEK_END)
        return position == (int(name[8:16], 16) << 32) + int(name[16:], 16) * size
    return False


def last_commit(host: Host) -> tuple[Commit, Position] | None:
    """Return the last readable commit of the latest timeline, and a position within its record.

    Raises Failure.
    """
    own = timeline(host)
    names = [name for name in segments(host) if int(name[:8], 16) == own and is_in_use(host, name)]
    for index in reversed(range(len(names))):
        done = host.run(
            *(host.layout.bin / "pg_waldump", f"--path={host.layout.wal}", "--rmgr=Transaction"),
            *names[index : index + 2],  # A record may end in the next segment.
            environment={"LC_ALL": "C"},
        )
        for found in map(COMMIT.search, reversed(done.output.splitlines())):
            if found and found["time"] != NO_TIME:
                commit = Commit(xid=int(found["prepared"] or found["xid"]), time=found["time"])
                return commit, Position(own, sql.position(found["start"]) + 1)
    return None
