"""Runs the test restore and the verification when they are due, and stores their results."""

from __future__ import annotations

from keel_postgresql.host import DAY, Failure, Host
from keel_postgresql.plugin import CRITICAL, OK, UNKNOWN, WARNING, Problem

from . import checks, restore, state, verify
from .state import Known


def is_due(host: Host, kind: str, *, repeats: tuple[int, ...]) -> bool:
    """`repeats` has the results after which the timer tries again at its next run."""
    last, days = state.load(host, f"{kind}.json"), checks.days_between(host, kind)
    if days == 0 or not Known.load(host).newest_start:
        return False
    return not last or last["state"] in repeats or not 0 <= host.time() - last["time"] < days * DAY


def conclude(host: Host, kind: str, status: int, text: str) -> None:
    text = " ".join(text.split())
    host.become_postgres()
    state.store(host, f"{kind}.json", {"time": host.time(), "state": status, "text": text})
    # The loss is not part of the stored result, because its report may end before the next one.
    if kind == "verify":
        checks.require_no_losses(host)
    if status != OK:
        raise Failure(text)
    host.say(text)


def restore_for_test(host: Host, *, if_due: bool) -> None:
    if if_due and not is_due(host, "test", repeats=(WARNING, CRITICAL)):
        return
    host.say("Restoring the newest backup for a test.")
    try:
        try:
            text = restore.start(host, restore.TEST, "latest")
        finally:
            restore.discard(host, restore.TEST)
        status = CRITICAL if restore.ENDS_AT_GAP in text else OK
    except Failure as failure:
        text = str(failure)
        status = WARNING if text.startswith(restore.NO_ROOM) else CRITICAL
    conclude(host, "test", status, text)


def verify_repository(host: Host, *, if_due: bool) -> None:
    if if_due and not is_due(host, "verify", repeats=(UNKNOWN, CRITICAL)):
        return
    host.say("Reading every file of the repository. That may take hours.")
    try:
        status, text = OK, verify.examine(host)
    except Problem as problem:
        status, text = problem.state, str(problem)
    except Failure as failure:
        status, text = UNKNOWN, f"The repository could not be read to the end. {failure}"
    conclude(host, "verify", status, text)
