"""The results of the checks, and their order. Pure."""

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct

from keel.errors import KeelError, Refused
from keel.mesh.monitoring.warning_catalog import Note, StatusWarning
from keel.remedy import NextCommand

SEE_BELOW = "see below"
FROM_STATUS = "`keel mesh status` shows this"


class Topic(StrEnum):
    """The checks, in the order of the output. A cause comes before the faults that it can cause."""

    SETUP = "setup"
    ROUTES = "routes"
    FIREWALL = "firewall"
    CLOCK = "clock"
    DISK = "disk"
    MEMORY = "memory"
    FOREIGN_ETCD = "foreign-etcd"
    UNITS = "units"
    UDP = "udp"
    PACKET_SIZE = "packet-size"
    STATUS = "status"
    ELECTION = "election"
    IPV4_LOOPBACK = "ipv4-loopback"
    NAT = "nat"
    PROXY = "proxy"
    RECOVERY_KEY = "recovery-key"
    COPIES = "copies"


_WARNINGS = {
    Topic.SETUP: (
        *("node-removed", "spec-invalid", "clone", "wireguard-key-twice"),
        *("interface-missing", "interface-changed"),
    ),
    Topic.FIREWALL: ("firewall-saved", "firewall-unloaded"),
    Topic.CLOCK: ("clock-off",),
    Topic.DISK: ("disk-space",),
    Topic.UNITS: ("unit-idle", "channel-down"),
    Topic.UDP: ("member-down", "member-suspect", "all-silent"),
    Topic.PACKET_SIZE: ("path-mtu",),
    Topic.RECOVERY_KEY: ("recovery-outdated", "signer-unexported"),
    Topic.COPIES: (
        *("copies-ended", "snapshot-unreadable"),
        *("snapshot-not-copied", "snapshot-copy-unencrypted"),
    ),
}
"""The warnings of `keel mesh status` that belong to a check. All others belong to STATUS."""
_SOUNDS_HEALTHY = (Topic.SETUP, Topic.FIREWALL)
"""Without a finding, these checks have a `detail` that a warning would contradict."""


class Finding(Struct, frozen=True, kw_only=True):
    """A problem, or advice. `text` and `evidence` have only what was observed, never a guess."""

    code: str
    text: str
    evidence: tuple[str, ...]
    remedy: str
    next: tuple[NextCommand, ...] = ()  # The commands of `remedy`, unless it is only text.
    caused_by: str | None = None  # The code of the finding that explains this finding.
    is_advice: bool = False  # Nothing has failed, and the status does not need attention.


class Check(Struct, frozen=True):
    """`detail` summarizes the observations in a few words, whether or not there is a finding."""

    topic: Topic
    detail: str
    findings: tuple[Finding, ...] = ()
    is_known: bool = True  # False if there was nothing to observe.
    has_failed: bool = False  # An error has stopped the check.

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


def topic_of(warning: StatusWarning) -> Topic:
    topics = (topic for topic, codes in _WARNINGS.items() if warning.code in codes)
    return next(topics, Topic.STATUS)


def of_warning(warning: StatusWarning) -> Finding:
    """The text of a warning already has the measured values."""
    kind = "critical warning" if warning.severity == "critical" else "warning"
    return Finding(
        code=warning.code,
        text=warning.text,
        evidence=(f"{FROM_STATUS} {kind}",),
        remedy=warning.remedy,
        next=warning.next,
        caused_by=warning.caused_by,
    )


def of_note(note: Note, *, is_advice: bool = False) -> Finding:
    evidence = f"{FROM_STATUS} {'advice' if is_advice else 'problem'}"
    return Finding(
        code=note.code,
        text=note.text,
        evidence=(evidence,),
        remedy=note.remedy,
        next=note.next,
        is_advice=is_advice,
    )


def of_error(topic: Topic, error: KeelError) -> Check:
    """Turn an error into a finding, so that the other checks still run."""
    finding = Finding(
        code=error.rule if isinstance(error, Refused) else error.code,
        text=error.summary(),
        evidence=(f"this error stopped the check {topic}",),
        remedy=error.remedy(),
        next=error.advice.commands,
    )
    return Check(topic, "the check failed", (finding,), has_failed=True)


def combine(checks: Iterable[Check], warnings: Iterable[StatusWarning]) -> tuple[Check, ...]:
    """Sort the checks, and append each warning to the findings of its check."""
    by_topic = {check.topic: check for check in checks}
    for warning in warnings:
        topic = topic_of(warning)
        check = by_topic.get(topic, Check(topic, SEE_BELOW))
        detail = SEE_BELOW if topic in _SOUNDS_HEALTHY and not check.findings else check.detail
        by_topic[topic] = Check(topic, detail, (*check.findings, of_warning(warning)))
    return tuple(by_topic[topic] for topic in Topic if topic in by_topic)


def in_order(checks: Iterable[Check]) -> list[tuple[Topic, Finding]]:
    """A wrong clock is a cause, but an unconfirmed clock is a consequence of silent members."""
    findings = [(check.topic, finding) for check in checks for finding in check.findings]
    return sorted(findings, key=lambda pair: pair[1].code == "clock-unconfirmed")
