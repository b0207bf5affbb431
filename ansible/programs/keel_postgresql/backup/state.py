"""What this host remembers about the backups. The checks read this instead of the repository."""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from keel_postgresql import durable
from keel_postgresql.host import Host

from . import paths


@dataclass(kw_only=True)
class Known:
    """What the last passes have seen."""

    read_at: float = 0
    newest_start: float = 0
    newest_is_damaged: bool = False
    compared_timeline: str = ""
    sent_before: str = ""
    """At the time `sent_at`, the archiver had reported success for all files before this name."""
    sent_at: float = 0
    settled_before: str = ""
    """The archive still had all files before this name, some minutes after their success."""
    backup_failed_at: float = 0
    must_expire: bool = False
    error: str = ""

    @staticmethod
    def load(host: Host) -> Known:
        return Known(**load(host, "repository.json"))

    def store(self, host: Host) -> None:
        store(host, "repository.json", asdict(self))


def load(host: Host, name: str) -> dict[str, Any]:
    """Return a record of the state. A damaged record counts as missing, and is observed again."""
    try:
        return dict(json.loads((paths.state(host) / name).read_text()))
    except (FileNotFoundError, ValueError):
        return {}


def store(host: Host, name: str, record: dict[str, Any]) -> None:
    draft = paths.state(host) / f"{name}.new"
    draft.write_text(json.dumps(record))
    durable.replace(draft, paths.state(host) / name)


def note_gap(host: Host) -> None:
    now = host.time()
    paths.gap(host).touch()
    os.utime(paths.gap(host), (now, now))
    durable.sync(paths.gap(host), paths.state(host))


def last_gap(host: Host) -> float:
    """Return when a gap in the archive was last seen, or 0."""
    return modified(paths.gap(host))


def modified(path: Path) -> float:
    """Return the time of the file's last change, or 0 if the file is missing."""
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0
