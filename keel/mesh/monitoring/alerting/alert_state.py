"""The content of alerts.json, and the notices that are due for each alert channel. Pure.

An alert is identified by its code and subject. Its text may change while it is open. Once it is
raised, its severity can only rise, which causes a reminder at once.

An alert is raised after the delay of its code. A warning's own `at_once` overrides that delay. Each
channel is notified once, then once a day, and once more when the alert is resolved. A channel that
never accepted an alert is not notified of its resolution.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from enum import StrEnum

from msgspec import Struct, field

from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.problem import AT_ONCE, HOLD, Problem, Severity
from keel.record_types import StateRecord, replace
from keel.remedy import NextCommand

REMIND = timedelta(days=1)
RESOLVED = "resolved: no longer true"
"""Precedes the text of a resolved alert, which still describes the problem in the present tense."""
JOURNAL = "journal"  # This channel always exists.
MAX_OPEN = 256
MAX_HISTORY = 100
MAX_HISTORY_TEXT_BYTES = 200  # The history must fit into one response on the channel.


class Event(StrEnum):
    RAISED = "raised"
    REMINDER = "reminder"
    CLOSED = "closed"


class Alert(StateRecord, frozen=True, kw_only=True):
    """`told` is when each channel last accepted a notice. `over` is when the warning cleared.

    A resolved alert is kept until every channel in `told` has been notified of the resolution.
    """

    code: str
    subject: str
    severity: Severity
    text: str
    remedy: str
    next: tuple[NextCommand, ...] = ()
    since: datetime
    at_once: bool | None = None
    over: datetime | None = None
    told: Mapping[str, datetime] = field(default_factory=dict)


class Failing(StateRecord, frozen=True, kw_only=True):
    """A channel that did not accept its last message."""

    channel: str
    text: str
    since: datetime


class PastEvent(Struct, frozen=True, kw_only=True):
    """An alert was raised or resolved. This is part of a message, so it gains no field."""

    time: datetime
    event: Event
    code: str
    subject: str
    severity: Severity
    since: datetime
    text: str


class Alerts(StateRecord, frozen=True, kw_only=True):
    open: tuple[Alert, ...] = ()
    failing: tuple[Failing, ...] = ()
    history: tuple[PastEvent, ...] = ()


class Notice(Struct, frozen=True):
    event: Event
    alert: Alert

    @property
    def text(self) -> str:
        alert = self.alert
        prefixes = {Event.REMINDER: f"{alert.severity} (reminder)", Event.CLOSED: RESOLVED}
        return f"{prefixes.get(self.event, alert.severity)}: {alert.text} ({alert.code})"


def new_alert(warning: Problem, now: datetime) -> Alert:
    return Alert(
        code=warning.code,
        subject=warning.subject,
        severity=warning.severity,
        text=warning.text,
        remedy=warning.remedy,
        next=warning.next,
        since=warning.since or now,
        at_once=warning.at_once,
    )


def update(
    alerts: Alerts, warnings: Iterable[Problem], now: datetime, *, complete: bool = True
) -> Alerts:
    """Open and resolve alerts to match the warnings. A warning that returns is a new alert.

    If the list of warnings is not `complete`, no alert that was raised is resolved.
    """
    new = {(warning.code, warning.subject): new_alert(warning, now) for warning in warnings}
    kept = []
    for old in alerts.open:
        key = old.code, old.subject
        if key in new and old.over is None:
            kept.append(_continued(old, new.pop(key), now))
        elif key not in new and old.told:
            kept.append(replace(old, over=old.over or now) if complete else old)
    return replace(alerts, open=(*kept, *new.values())[:MAX_OPEN])


def _continued(old: Alert, new: Alert, now: datetime) -> Alert:
    alert = replace(new, since=old.since, told=old.told, extra=old.extra)
    if not old.told or new.severity is old.severity:
        return alert
    if new.severity is Severity.CRITICAL:
        return replace(alert, told=dict.fromkeys(old.told, now - REMIND))
    return replace(alert, severity=old.severity)  # Otherwise each new rise would be a message.


def due(alerts: Alerts, channel: str, now: datetime) -> tuple[Notice, ...]:
    events = ((_event(alert, alert.told.get(channel), now), alert) for alert in alerts.open)
    return tuple(Notice(event, alert) for event, alert in events if event is not None)


def _event(alert: Alert, sent: datetime | None, now: datetime) -> Event | None:
    if alert.over is not None:
        return Event.CLOSED if sent is not None else None
    # abs() keeps a time that was recorded while the clock was ahead from delaying an alert.
    if sent is not None:
        return Event.REMINDER if abs(now - sent) >= REMIND else None
    delay = {None: entry_of(alert.code).delay, True: AT_ONCE, False: HOLD}[alert.at_once]
    return Event.RAISED if abs(now - alert.since) >= delay else None


def is_raised(alerts: Alerts, code: str) -> bool:
    """Whether an alert with this code was raised, and is not resolved."""
    unresolved = (alert for alert in alerts.open if alert.over is None)
    return any(alert.code == code and JOURNAL in alert.told for alert in unresolved)


def mark_sent(alerts: Alerts, channel: str, notices: Iterable[Notice], now: datetime) -> Alerts:
    """Record that a channel accepted the notices, and drop resolved alerts with no notice left."""
    events = {(notice.alert.code, notice.alert.subject): notice.event for notice in notices}
    kept = []
    for alert in alerts.open:
        event = events.get((alert.code, alert.subject))
        told = dict(alert.told)
        if event is Event.CLOSED:
            told.pop(channel, None)
        elif event is not None:
            told[channel] = now
        if told or alert.over is None:
            kept.append(replace(alert, told=told))
    failing = tuple(entry for entry in alerts.failing if entry.channel != channel)
    return replace(alerts, open=tuple(kept), failing=failing)


def mark_logged(alerts: Alerts, notices: Sequence[Notice], now: datetime) -> Alerts:
    """Record that the journal has the notices, and keep them for `keel mesh log`."""
    events = (_past_event(notice, now) for notice in notices if notice.event is not Event.REMINDER)
    history = (*alerts.history, *events)[-MAX_HISTORY:]
    return replace(mark_sent(alerts, JOURNAL, notices, now), history=history)


def _past_event(notice: Notice, now: datetime) -> PastEvent:
    alert = notice.alert
    text = alert.text.encode(errors="replace")[:MAX_HISTORY_TEXT_BYTES].decode(errors="ignore")
    return PastEvent(
        time=now,
        event=notice.event,
        code=alert.code,
        subject=alert.subject,
        severity=alert.severity,
        since=alert.since,
        text=text if text == alert.text else f"{text}...",
    )


def mark_failed(alerts: Alerts, channel: str, text: str, now: datetime) -> Alerts:
    since = next((entry.since for entry in alerts.failing if entry.channel == channel), now)
    others = (entry for entry in alerts.failing if entry.channel != channel)
    return replace(alerts, failing=(*others, Failing(channel=channel, text=text, since=since)))


def keep_channels(alerts: Alerts, channels: Iterable[str]) -> Alerts:
    """Forget the channels that were removed from the spec, so that they keep no alert open."""
    known = {JOURNAL, *channels}
    kept = []
    for alert in alerts.open:
        told = {channel: when for channel, when in alert.told.items() if channel in known}
        if told or alert.over is None:
            kept.append(replace(alert, told=told))
    failing = tuple(entry for entry in alerts.failing if entry.channel in known)
    return replace(alerts, open=tuple(kept), failing=failing)
