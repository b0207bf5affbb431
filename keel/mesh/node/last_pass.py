"""Keeps timestamps in /run, such as that of the last tend, and the error of the last sync."""

import math
from pathlib import Path

from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import KeelError, LockHeld
from keel.values.record_types import StateRecord

SILENT_SECONDS = 900.0  # This is three periods of the etcd timer.


class Stamp(StateRecord, frozen=True, kw_only=True):
    monotonic: float


def note_tend(host: Host) -> None:
    """Record the end of a tend, or the start of the timer that runs the next tend."""
    stamp(host, host.paths.tended)


def silent_seconds(host: Host) -> int | None:
    """Return the seconds since the last tend, if the next tend is overdue."""
    seconds = seconds_since_tend(host)
    return int(seconds) if seconds >= SILENT_SECONDS else None


def seconds_since_tend(host: Host) -> float:
    return min(age(host, host.paths.tended), host.clock.monotonic())


def stamp(host: Host, path: Path) -> None:
    store.save_optional(host, path, Stamp(monotonic=host.clock.monotonic()))


def age(host: Host, path: Path) -> float:
    """Return a stamp's age in seconds. It is infinite if the stamp is missing or invalid."""
    last = store.load_optional(host, Stamp, path)
    now = host.clock.monotonic()
    return math.inf if last is None or last.monotonic > now else now - last.monotonic


def note_failed_sync(host: Host, error: KeelError) -> None:
    if not (host.dry_run or isinstance(error, LockHeld)):  # A busy lock is not a failure.
        text = f"{error.summary()}\n{error.remedy()}"
        store.save_optional(host, host.paths.sync_failed, text.encode())


def failed_sync(host: Host) -> tuple[str, str] | None:
    """Return the error of the last sync and its remedy, or None if that sync has succeeded."""
    raw = host.files.read(host.paths.sync_failed)
    if raw is None:
        return None
    text, _, remedy = raw.decode(errors="replace").partition("\n")
    return text, remedy
