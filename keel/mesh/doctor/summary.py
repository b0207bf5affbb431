"""Separates the findings into problems and advice, and links consequences to their causes. Pure."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from keel.mesh.doctor.findings import Check, Finding, Topic, in_order, of_note
from keel.mesh.monitoring.warning_catalog import Note
from keel.record_types import replace


class Summary(Struct, frozen=True, kw_only=True):
    findings: list[tuple[Topic, Finding]]  # Problems and advice, the causes first.
    problems: list[Finding]
    advice: list[Finding]  # Includes the advice of the status that no check has found.


def summarize(
    checks: Iterable[Check], status_advice: Iterable[Note], local_cause: str | None
) -> Summary:
    ordered = in_order(checks)
    problems = [finding for _, finding in ordered if not finding.is_advice]
    findings = [(topic, _with_cause(finding, problems, local_cause)) for topic, finding in ordered]
    advice = [finding for _, finding in findings if finding.is_advice]
    if any(problem.code == "signer-unexported" for problem in problems):  # It has the same remedy.
        advice = [finding for finding in advice if finding.code != "recovery-key-missing"]
    codes = {finding.code for finding in advice}
    advice += [of_note(note, is_advice=True) for note in status_advice if note.code not in codes]
    return Summary(
        findings=findings,
        problems=[finding for _, finding in findings if not finding.is_advice],
        advice=advice,
    )


def _with_cause(finding: Finding, problems: Sequence[Finding], local_cause: str | None) -> Finding:
    """The status has marked its own consequences. Add those of what only the doctor finds."""
    deferred = {problem.code for problem in problems if problem.caused_by == local_cause}
    if local_cause and finding.caused_by in deferred:
        return replace(finding, caused_by=local_cause)
    if finding.code == "clock-off" and any(one.code == "clock-wrong" for one in problems):
        return replace(finding, caused_by="clock-wrong")
    return finding
