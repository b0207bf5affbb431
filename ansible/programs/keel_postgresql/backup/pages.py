"""Remembers the damaged pages that a backup has found in this host's data.

Invariant: a switchover does not end the report, because the damage stays on this host.
"""

from __future__ import annotations

from keel_postgresql.host import Host

from . import commands, pgbackrest, state
from .pgbackrest import Backup

RECORD = "pages.json"


def note(host: Host, backup: Backup) -> None:
    """Store the result of a backup that this host has just made. Raises Failure."""
    files = []
    if backup.has_damaged_pages:
        files = pgbackrest.info(host, f"--set={backup.label}")["backup"][0]["error-list"]
    state.store(host, RECORD, {"files": files, "data": identity(host)})


def damaged_files(host: Host) -> list[str]:
    """Return the damaged files that this host still has."""
    record = state.load(host, RECORD)
    # PostgreSQL empties a dropped file at once, and deletes it at the next checkpoint.
    data = host.layout.data
    paths = [data / name for name in record.get("files", ())]
    left = [str(path.relative_to(data)) for path in paths if path.exists() and path.stat().st_size]
    return left if left and record["data"] == identity(host) else []


def identity(host: Host) -> str:
    """Return a text that changes when the database is copied to this host again."""
    return commands.run(host, "stat", "--format=%i %w", host.layout.data / "base")
