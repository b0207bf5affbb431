"""The files that one pass of postgresql-repair.timer leaves for the next. A boot deletes them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from keel_postgresql.host import Host

STALL = "stall.json"
HANDED_OVER = "handed-over.json"
SOURCE = "source.json"
"""The primary with which this standby has compared. `await-primary` compares only if it exists."""
READ_ARCHIVE = "read-archive"
"""pgbackrest-fetch asks the repository only while this file exists."""


def path(host: Host, name: str) -> Path:
    return host.layout.path("/run/postgresql-repair") / name


def load(host: Host, name: str) -> Any:
    """Return a record, or None if it is missing or damaged."""
    try:
        return json.loads(path(host, name).read_text())
    except (FileNotFoundError, ValueError):
        return None


def store(host: Host, name: str, record: object) -> None:
    path(host, name).write_text(json.dumps(record))


def forget(host: Host, *names: str) -> None:
    for name in names:
        path(host, name).unlink(missing_ok=True)


def say(host: Host, topic: str, line: str) -> None:
    """Log the line, unless it is the last line about this topic. `forget` takes a topic too."""
    if load(host, topic) != line:
        host.say(line)
        store(host, topic, line)
