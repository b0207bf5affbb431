"""Reads from the journal how a unit has failed. systemd itself forgets that at the next start.

The journal may be full, disabled or slow. The functions then return nothing.

Any user can log any field whose name does not begin with an underscore. So each query also matches
a field that journald sets.
"""

import json
from contextlib import suppress

from keel.ports import Processes
from keel.ports.units import UnitFailure
from keel.results.errors import KeelError

FAILED = "MESSAGE_ID=d9b373ed55a64feb8242e02dbe79a49c"  # "Failed with result ..."
MAX_LINES = 300  # A stack trace may follow the reason.
TIMEOUT_SECONDS = 10.0


def last_failure(proc: Processes, unit: str, *, now: float) -> UnitFailure | None:
    """`now` is the time of the monotonic clock."""
    found = _query(proc, "--lines=1", "--output=json", "_PID=1", f"UNIT={unit}", FAILED)
    with suppress(ValueError, KeyError, TypeError):
        entry = json.loads(found)
        return UnitFailure(
            result=str(entry["UNIT_RESULT"]),
            invocation_id=str(entry["INVOCATION_ID"]),
            seconds_ago=now - int(entry["__MONOTONIC_TIMESTAMP"]) / 1e6,
        )
    return None


def output_of(proc: Processes, unit: str, invocation_id: str) -> tuple[str, ...]:
    """journald takes a user unit's invocation ID from that user, so the unit must match too."""
    of_programs = (f"_SYSTEMD_INVOCATION_ID={invocation_id}", f"_SYSTEMD_UNIT={unit}")
    of_systemd = (f"INVOCATION_ID={invocation_id}", "_UID=0")
    found = _query(proc, f"--lines={MAX_LINES}", "--output=cat", *of_programs, "+", *of_systemd)
    # splitlines() would also split at the separators that a client has put into a key's name.
    return tuple(filter(None, found.split("\n")))


def _query(proc: Processes, *arguments: str) -> str:
    argv = ("journalctl", "--quiet", "--boot=0", *arguments)
    try:
        return proc.run(argv, timeout_seconds=TIMEOUT_SECONDS).stdout.decode(errors="replace")
    except KeelError:
        return ""
