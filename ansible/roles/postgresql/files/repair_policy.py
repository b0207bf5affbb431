"""Decides how to repair a standby that does not stream. Pure.

Invariants:
(R1) A standby counts as stuck only while it has made no progress under one healthy primary.
(R2) The old data stays until the new copy streams. Without room for both, the old data is given up
     only if another standby has all that the primary has.
(R3) A host makes at most MAX_COPIES copies. A copy stops counting only while the host streams.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

ARCHIVE_SECONDS = 30
COPY_SECONDS = 120
MAX_COPIES = 5
KEEP_SECONDS = 7 * 24 * 3600
MB = 2**20


class Refusal(Exception):
    """Why a person must decide."""


class Step(Enum):
    WAIT = auto()
    READ_ARCHIVE = auto()
    COPY = auto()


@dataclass(frozen=True, kw_only=True)
class Stall:
    """Where a standby stands, and since when."""

    primary: str
    """Identifies one run of one primary."""
    process: int
    """The process that replays the log, or 0."""
    position: str
    since: float


@dataclass(frozen=True, kw_only=True)
class Room:
    """Sizes in bytes."""

    total: int
    free: int
    old_data: int
    new_data: int


def stalled_since(before: Stall | None, now: Stall) -> float:
    """Return when the standby last made progress, or when its primary became healthy (R1)."""
    if before is None or before.primary != now.primary:
        return now.since
    # A server that fails at every start replays the same log again, which is no progress.
    has_advanced = before.process == now.process and before.position != now.position
    return now.since if has_advanced else before.since


def next_step(stalled_seconds: float, *, has_control_file: bool) -> Step:
    """An interrupted rewind or copy leaves no control file, and no log can cure that."""
    if stalled_seconds > (COPY_SECONDS if has_control_file else 0):
        return Step.COPY
    return Step.READ_ARCHIVE if stalled_seconds > ARCHIVE_SECONDS else Step.WAIT


def keeps_old_data(room: Room, *, copies: int, can_link: bool, has_other_standby: bool) -> bool:
    """Return whether the old data stays beside a new copy. Raises Refusal."""
    if copies >= MAX_COPIES:  # (R3)
        raise Refusal(f"{copies} copies have not cured this host")
    needed = room.new_data + room.total // 20  # etcd may share the disk.
    if can_link and room.free >= needed:
        return True
    if room.free + room.old_data < needed:
        raise Refusal(f"a copy needs {needed // MB} MB, and the disk has no room for that")
    if not has_other_standby:  # (R2)
        raise Refusal("no other standby streams, and the old data cannot stay beside a copy")
    return False
