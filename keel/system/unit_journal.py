"""Reads from the journal how a unit has failed. systemd itself forgets that at the next start.

The journal may be full, disabled or slow. The functions then return nothing.
"""

import json
from contextlib import suppress

from keel.errors import KeelError
from keel.ports import Processes
from keel.ports.units import UnitFailure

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


def output_of(proc: Processes, invocation_id: str) -> tuple[str, ...]:
    of_programs = f"_SYSTEMD_INVOCATION_ID={invocation_id}"
    of_systemd = (f"INVOCATION_ID={invocation_id}", "_UID=0")
    found = _query(proc, f"--lines={MAX_LINES}", "--output=cat", of_programs, "+", *of_systemd)
    return tuple(found.splitlines())


def _query(proc: Processes, *arguments: str) -> str:
    argv = ("journalctl", "--quiet", "--boot=0", *arguments)
    try:
        return proc.run(argv, timeout_seconds=TIMEOUT_SECONDS).stdout.decode(errors="replace")
    except KeelError:
        return ""
