"""The entry of every code, and the functions that turn an entry into a problem. Pure."""

from collections.abc import Mapping

from keel.mesh.etcdstate import Failure
from keel.mesh.monitoring.problems import doctor_entries, etcd_entries, mesh_entries, note_entries
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Entry, Origin, Problem, warning
from keel.mesh.node.tend_steps import title_of
from keel.ports.etcd import Alarm
from keel.results.errors import DeadlinePassed, EtcdError, LockHeld, PeerError
from keel.results.remedy import Remedy
from keel.values.record_types import replace

WARNINGS: Mapping[Code, Entry] = {**mesh_entries.ENTRIES, **etcd_entries.ENTRIES}
CATALOG: Mapping[Code, Entry] = {**WARNINGS, **note_entries.ENTRIES, **doctor_entries.ENTRIES}

ALARMS = {Alarm.FULL: Code.ETCD_FULL, Alarm.CORRUPT: Code.ETCD_CORRUPT}
TEMPORARY_ERRORS = frozenset({DeadlinePassed.code, LockHeld.code, EtcdError.code, PeerError.code})
"""A slow machine or an election can cause these errors, and the next attempt may succeed."""
NOT_SENT = "alert-not-told"  # The rule of the failure to send alerts.
NETWORK_ERRORS = frozenset({EtcdError.code, PeerError.code, NOT_SENT})
"""A task can fail with these errors because this node is cut off."""


def entry_of(code: str) -> Entry:
    """Return the code's entry, or a plain warning's entry if the catalog lacks the code.

    The catalog lacks the codes of errors, and may lack that of an alert from another release.
    """
    return CATALOG[Code(code)] if code in CATALOG else warning("{detail}")


def warn(
    code: Code, *, subject: str = "", detail: str = "", remedy: str = "", reason: str = ""
) -> Problem:
    """Fill in the templates of an entry. `remedy` replaces the default for a specific cause."""
    entry = CATALOG[code]
    fields = {"subject": subject, "detail": detail, "title": title_of(subject)}
    return Problem(
        code=code,
        severity=entry.severity,
        text=entry.text.format_map(fields),
        remedy=remedy or entry.remedy.format_map(fields),
        subject=subject,
        reason=reason,
    )


def note(code: Code, *, subject: str = "", detail: str = "", remedy: str = "") -> Problem:
    return replace(warn(code, subject=subject, detail=detail, remedy=remedy), origin=Origin.NOTE)


def finding(
    code: Code,
    *evidence: str,
    subject: str = "",
    detail: str = "",
    remedy: str = "",
    text: str = "",
) -> Problem:
    """Return a finding of the doctor. `text` replaces the entry's text if the doctor knows more."""
    problem = warn(code, subject=subject, detail=detail, remedy=remedy)
    return replace(problem, origin=Origin.FINDING, evidence=evidence, text=text or problem.text)


def with_remedy(problem: Problem, remedy: Remedy) -> Problem:
    return replace(problem, remedy=str(remedy), next=remedy.commands)


def of_failure(failure: Failure) -> Problem:
    """Return the warning for a failed step of `keel mesh etcd tend`.

    A failure whose code is also a warning's code becomes that warning, with the failure's text.
    """
    if failure.code in WARNINGS:
        return replace(warn(Code(failure.code), remedy=failure.remedy), text=failure.text)
    return task_failed(failure.subject, failure.code, failure.text, failure.remedy)


def task_failed(task: str, error_code: str, text: str, remedy: str) -> Problem:
    failed = warn(Code.ETCD_FAILED, subject=task, detail=text, remedy=remedy, reason=error_code)
    return replace(failed, at_once=False) if error_code in TEMPORARY_ERRORS else failed
