"""When the last tend ended, and why the last sync failed. Both are kept in /run."""

from keel.errors import KeelError, LockHeld
from keel.mesh.node import store
from keel.ports import Host
from keel.publicrecord import StateRecord

SILENT_SECONDS = 900.0  # three periods of the tend's timer


class Stamp(StateRecord, frozen=True, kw_only=True):
    monotonic: float


def note_tend(host: Host) -> None:
    """Record a tend, or a moment from which the next is awaited."""
    store.save_hint(host, host.paths.tended, Stamp(monotonic=host.clock.monotonic()))


def note_boot(host: Host) -> None:
    """A boot counts as a tend, since a container's monotonic clock does not start at zero."""
    if _stamp(host) is None:
        note_tend(host)


def silent_seconds(host: Host) -> int | None:
    """The time since the last tend, if the next is overdue."""
    age = seconds_since_tend(host)
    return int(age) if age >= SILENT_SECONDS else None


def seconds_since_tend(host: Host) -> float:
    return host.clock.monotonic() - (_stamp(host) or 0.0)


def _stamp(host: Host) -> float | None:
    stamp = store.load_hint(host, Stamp, host.paths.tended)
    return None if stamp is None or stamp.monotonic > host.clock.monotonic() else stamp.monotonic


def note_failed_sync(host: Host, error: KeelError) -> None:
    if not isinstance(error, LockHeld):  # another command at work is no failure
        text = f"{error.summary()}\n{error.remedy()}"
        store.save_hint(host, host.paths.sync_failed, text.encode())


def failed_sync(host: Host) -> tuple[str, str] | None:
    """The error and its remedy."""
    raw = host.files.read(host.paths.sync_failed)
    if raw is None:
        return None
    text, _, remedy = raw.decode(errors="replace").partition("\n")
    return text, remedy
