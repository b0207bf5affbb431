"""The results of the checks, and their order. Pure."""

from collections.abc import Iterable

from msgspec import Struct

from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Origin, Problem, Severity, Topic
from keel.results.errors import KeelError, Refused
from keel.values.record_types import replace

SEE_BELOW = "see below"
FROM_STATUS = "`keel mesh status` shows this"


_SOUNDS_HEALTHY = (Topic.SETUP, Topic.ROUTES, Topic.FIREWALL, Topic.STATUS)
"""Without a finding, these checks have a `detail` such as "no other warning". `combine` replaces
that text when it adds a problem of the status."""


class Check(Struct, frozen=True):
    """`detail` summarizes the observations in a few words, whether or not there is a finding."""

    topic: Topic
    detail: str
    findings: tuple[Problem, ...] = ()
    is_known: bool = True  # False if there was nothing to observe.
    has_failed: bool = False  # An error has stopped the check.
    doubt: str = ""  # For an unknown result: what may be wrong, and what to do in that case.

    @property
    def result(self) -> str:
        """The values appear in JSON."""
        if self.findings:
            return "problem"
        return "ok" if self.is_known else "unknown"

    @property
    def result_text(self) -> str:
        is_advice = self.findings and all(finding.is_advice for finding in self.findings)
        return "advice" if is_advice else self.result


def of_error(topic: Topic, error: KeelError) -> Check:
    """Turn an error into a finding, so that the other checks still run."""
    finding = Problem(
        code=error.rule if isinstance(error, Refused) else error.code,
        severity=Severity.WARNING,
        origin=Origin.FINDING,
        text=error.summary(),
        evidence=(f"this error stopped the check {topic}",),
        remedy=error.remedy(),
        next=error.advice.commands,
    )
    return Check(topic, "the check failed", (finding,), has_failed=True)


def with_evidence(problem: Problem) -> Problem:
    """Name `keel mesh status` as the evidence for a problem that has no other evidence.

    That is enough, because the problem's text already has the measured values.
    """
    kind = "advice" if problem.is_advice else "problem"
    if problem.origin is Origin.WARNING:
        kind = "critical warning" if problem.severity is Severity.CRITICAL else "warning"
    return replace(problem, evidence=problem.evidence or (f"{FROM_STATUS} {kind}",))


def combine(checks: Iterable[Check], of_status: Iterable[Problem]) -> tuple[Check, ...]:
    """Sort the checks, and append each problem of the status to the findings of its check."""
    by_topic = {check.topic: check for check in checks}
    for problem in of_status:
        topic = entry_of(problem.code).topic
        check = by_topic.get(topic, Check(topic, SEE_BELOW))
        detail = SEE_BELOW if topic in _SOUNDS_HEALTHY and not check.findings else check.detail
        by_topic[topic] = Check(topic, detail, (*check.findings, problem))
    return tuple(by_topic[topic] for topic in Topic if topic in by_topic)


def in_order(checks: Iterable[Check]) -> list[tuple[Topic, Problem]]:
    """Return the findings in the order of their checks, but an unconfirmed clock last.

    A wrong clock is a cause, but an unconfirmed clock is a consequence of silent members.
    """
    findings = [(check.topic, finding) for check in checks for finding in check.findings]
    return sorted(findings, key=lambda pair: pair[1].code == Code.CLOCK_UNCONFIRMED)
