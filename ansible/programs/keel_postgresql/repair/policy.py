"""Decides how to repair a standby that does not stream. Pure.

Invariants:
* (R1) A standby counts as stuck only while it has made no progress under one healthy primary.
* The old data is given up only if another standby has all that the primary has, or if that data is
  an unfinished copy. Otherwise it stays beside the new copy. It also stays if a primary has passed
  over this host, because that primary may lack commits.
* A host asks for at most MAX_COPIES copies. A copy stops counting only while the host works.
  Patroni itself repeats a transfer that fails, at the pace of transfer.py.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from keel_postgresql.host import MB

ARCHIVE_SECONDS = 30
COPY_SECONDS = 120
MAX_COPIES = 5
KEEP_SECONDS = 7 * 24 * 3600


class Refusal(Exception):
    """Why a person must act. Without a hint, that person must find the cause, or force a copy."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text)
        self.text = text
        self.hint = hint


class Step(Enum):
    WAIT = auto()
    READ_ARCHIVE = auto()
    COPY = auto()


@dataclass(frozen=True, kw_only=True)
class Stall:
    """Where a standby stands, and since when."""

    primary: str
    """Identifies one run of one primary."""
    position: int
    """The farthest position in the log that the replay has reached."""
    since: float


@dataclass(frozen=True, kw_only=True)
class Room:
    """Sizes in bytes."""

    total: int
    free: int
    old_data: int
    new_data: int


def current_stall(before: Stall | None, now: Stall) -> Stall:
    """Return the earlier observation, unless the standby has advanced or has a new primary (R1).

    A server that fails at every start replays the same log again, which is no progress.
    """
    if before and before.primary == now.primary and before.position >= now.position:
        return before
    return now


def next_step(stalled_seconds: float, *, has_control_file: bool) -> Step:
    """An interrupted rewind or copy leaves no control file, and no log can repair that."""
    if stalled_seconds > COPY_SECONDS or not has_control_file:
        return Step.COPY
    return Step.READ_ARCHIVE if stalled_seconds > ARCHIVE_SECONDS else Step.WAIT


def keeps_old_data(
    room: Room, *, copies: int, can_link: bool, is_redundant: bool, is_passed_over: bool = False
) -> bool:
    """Return whether the old data stays beside a new copy. Raises Refusal."""
    if copies >= MAX_COPIES:
        raise Refusal(f"this host has already needed {copies} copies")
    needed = room.new_data + room.total // 20  # etcd may share the disk.
    if room.free + room.old_data < needed:
        text = f"a copy needs {needed // MB} MB, and the disk has no room for that"
        raise Refusal(text, "make room")
    if is_redundant and not is_passed_over:
        return False
    if not can_link or room.free < needed:
        why = "no other standby streams"
        if is_passed_over:
            why = "this host may have commits that the primary lacks"
        raise Refusal(f"{why}, and the old data cannot stay beside a copy")
    return True
