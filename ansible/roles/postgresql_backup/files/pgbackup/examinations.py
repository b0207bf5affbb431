"""Runs the test restore and the verification when they are due, and stores their results."""

from __future__ import annotations

import time

from . import checks, host, restore, verify
from .backups import Known
from .checks import CRITICAL, OK, UNKNOWN, WARNING
from .host import DAY, Failure, say


def is_due(kind: str, *, repeats: tuple[int, ...]) -> bool:
    """`repeats` has the results after which the timer tries again at its next run."""
    last, days = host.load(f"{kind}.json"), checks.days_between(kind)
    if days == 0 or not Known.load().newest_start:
        return False
    return not last or last["state"] in repeats or not 0 <= time.time() - last["time"] < days * DAY


def conclude(kind: str, state: int, text: str) -> None:
    text = " ".join(text.split())
    host.become_postgres()
    host.store(f"{kind}.json", {"time": time.time(), "state": state, "text": text})
    if state != OK:
        raise Failure(text)
    say(text)


def restore_for_test(*, if_due: bool) -> None:
    if if_due and not is_due("test", repeats=(WARNING, CRITICAL)):
        return
    say("Restoring the newest backup for a test.")
    try:
        try:
            text = restore.start(restore.TEST, "latest")
        finally:
            restore.discard(restore.TEST)
        state = CRITICAL if restore.ENDS_AT_GAP in text else OK
    except Failure as failure:
        text = str(failure)
        state = WARNING if text.startswith(restore.NO_ROOM) else CRITICAL
    conclude("test", state, text)


def verify_repository(*, if_due: bool) -> None:
    if if_due and not is_due("verify", repeats=(UNKNOWN,)):
        return
    say("Reading every file of the repository. That may take hours.")
    try:
        state, text = verify.examine()
    except Failure as failure:
        state, text = UNKNOWN, f"The repository could not be read to the end. {failure}"
    conclude("verify", state, text)
