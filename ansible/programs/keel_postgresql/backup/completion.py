"""Finds the log that the archive lacks after the newest backup, and sends what this host has.

Invariants:
* A new primary compares the archive with its own history, so it finds a gap without help from the
  host that has left the gap.
* The primary looks for each archived file once more, at least SETTLE_SECONDS later. pgBackRest 2.55
  does not sync its rename over SFTP, so a power cut of the store can undo a success.
"""

from __future__ import annotations

import contextlib

from keel_postgresql.host import Failure, Host

from . import archive, pgbackrest, policy, server, state
from .pgbackrest import Backup
from .state import Known

SETTLE_SECONDS = 120
"""A file system commits its journal well within this time."""
FEW_FILES = 10
"""Over SFTP, a listing costs a round trip for each of up to 4096 files. A repeated push costs a
connection, and sends nothing that the archive has."""


def send_inherited(host: Host, backup: Backup, segment: str) -> None:
    """Send the former primary's last segments, which are the likely gap.

    PostgreSQL never archives the segments that it has received as a standby, even if the former
    primary has died before it could archive them. complete_archive() covers whatever fails here,
    but needs a standby, and over SFTP its listing costs a round trip for each file.
    """
    held_back = {name[:8] for name in server.waiting_files(host) if name.endswith(".history")}
    inherited = [
        name
        for name in policy.needed_files(backup, segment, server.own_history(host, segment))
        if name[:8] not in {segment[:8], *held_back}
        and not name.endswith(".history")
        and (host.layout.wal / name).exists()
    ]
    with contextlib.suppress(Failure):
        while inherited and send(host, inherited.pop()):
            state.note_gap(host)


def complete_archive(host: Host, backup: Backup, segment: str) -> None:
    """Note a gap since this backup, and send the missing files that this host still has."""
    history = server.own_history(host, segment)
    # The queue is read first, so that a file that leaves it meanwhile is found in the archive.
    waiting = server.waiting_files(host)
    is_archived = archive.lookup(host)
    for name in policy.needed_files(backup, segment, history):
        if name in waiting or is_archived(name):
            continue
        state.note_gap(host)
        if (host.layout.wal / name).exists():
            send(host, name)


def is_recheck_due(known: Known, segment: str, now: float) -> bool:
    return known.settled_before < segment and not 0 <= now - known.sent_at < SETTLE_SECONDS


def note_sent(host: Host, known: Known, segment: str) -> None:
    """Note up to where the archiver has reported success."""
    waiting = (name for name in server.waiting_files(host) if name.startswith(segment[:8]))
    known.sent_before, known.sent_at = min([segment, *waiting]), host.time()


def recheck(host: Host, known: Known, backup: Backup, segment: str) -> None:
    """Send the files again that the archive has lost, or else note a gap. Raises Failure."""

    def is_here(name: str) -> bool:
        return (host.layout.wal / name).exists()

    needed = policy.needed_files(backup, segment, server.own_history(host, segment))
    doubtful = [name for name in needed if known.settled_before <= name < known.sent_before]
    if len(doubtful) > FEW_FILES or not all(map(is_here, doubtful)):
        is_archived = archive.lookup(host)
        doubtful = [name for name in doubtful if not is_archived(name)]
    unsettled = [known.sent_before]
    for name in doubtful:
        if not is_here(name):
            state.note_gap(host)
        elif send(host, name):
            unsettled.append(name)
    known.settled_before = min(unsettled)
    note_sent(host, known, segment)


def send(host: Host, name: str) -> bool:
    """Archive a file of this host's log, and return whether the archive lacked that file."""
    output = pgbackrest.run(host, "archive-push", "--no-archive-async", host.layout.wal / name)
    if "already exists" in output:
        return False
    host.say(f"Archived {name}, which the archive lacked.")
    return True
