"""Describes an open rotation in one line that fits a terminal of 80 columns."""

from keel.mesh.etcd.rotation.phases import COPY, RotationPhase, RotationStatus

MAX_WIDTH = 79  # a character in the last column would wrap the line

TITLES = {
    RotationPhase.DISTRIBUTING: "Distributing new root",
    RotationPhase.AWAITING_CREDENTIALS: "Renewing credentials",
    RotationPhase.SWITCHING: "Switching roots",
    RotationPhase.DROPPING: "Dropping old root",
    RotationPhase.ROLLING_BACK: "Rolling back",
}


def line(status: RotationStatus, command: str | None = None) -> str:
    """Return what is done and what is awaited, in as much detail as fits. `command` describes a
    program's command that delays the rotation."""
    start = f"{TITLES[status.phase]}: "
    if command and not status.members.offline:
        return (start + command)[:MAX_WIDTH]
    if status.members.total:
        start += f"{status.members.done} of {status.members.total} members done, "
    lines = [start + awaited for awaited in _awaited(status)]
    fitting = [text for text in lines if len(text) <= MAX_WIDTH]
    return fitting[0] if fitting else f"{lines[-1][: MAX_WIDTH - 3]}..."


def _awaited(status: RotationStatus) -> list[str]:
    """Return descriptions of what the rotation waits for, the most detailed first."""
    if not status.waiting:
        return ["starting the next step"]
    members = status.members
    if not members.lagging and status.waiting[-1].what == COPY:
        return ["waiting for a copy of the key"]
    if not members.lagging:
        count = len(status.waiting)
        programs = "1 program" if count == 1 else f"{count} programs"
        names = ", ".join(sorted({wait.waiting_for for wait in status.waiting}))
        return [f"waiting for {programs} on {names}", f"waiting for {programs}"]
    # Offline members come first, because only the operator can end the wait for them.
    awaited = [f"{name} (offline)" for name in sorted(members.offline)]
    awaited += [w.waiting_for for w in members.lagging if w.waiting_for not in members.offline]
    first, *others = awaited
    descriptions = [f"waiting for {', '.join(awaited)}"]
    if others:
        descriptions += [f"waiting for {first} and {len(others)} more", f"waiting for {first}"]
    return descriptions
