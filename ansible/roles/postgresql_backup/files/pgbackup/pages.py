"""Remembers the damaged pages that a backup has found in this host's data.

Invariant: a switchover does not end the report, because the damage stays on this host.
"""

from __future__ import annotations

from . import host
from .host import DATA, Backup

RECORD = "pages.json"


def note(backup: Backup) -> None:
    """Store the result of a backup that this host has just made. Raises Failure."""
    files = []
    if backup.has_damaged_pages:
        files = host.info(f"--set={backup.label}")["backup"][0]["error-list"]
    host.store(RECORD, {"files": files, "data": identity()})


def damaged_files() -> list[str]:
    """Return the damaged files that this host still has."""
    record = host.load(RECORD)
    # PostgreSQL empties a dropped file at once, and deletes it at the next checkpoint.
    paths = [DATA / name for name in record.get("files", ())]
    left = [str(path.relative_to(DATA)) for path in paths if path.exists() and path.stat().st_size]
    return left if left and record["data"] == identity() else []


def identity() -> str:
    """Return a text that changes when the database is copied to this host again."""
    return host.run("stat", "--format=%i %w", DATA / "base")
