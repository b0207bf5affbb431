"""Decides which notices are due for each alert channel, and records their delivery. Pure.

An alert is raised after the delay of its code. A warning's own `at_once` overrides that delay. Each
channel is notified once, then once a day, and once more when the alert is resolved.

Invariants:
* (M1) The first message of an incident has all of its alerts. A later alert of that incident waits
  for the reminder, or for the resolution of the alerts that were sent. Only the journal gets every
  alert when it is due.
* A channel that was unreachable until the problem was over gets only the resolution.
* A channel is never told about its own failure, because the news could only arrive once it is no
  longer true.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime

from msgspec import Struct

from keel.mesh.monitoring.alerting.alert_records import (
    JOURNAL,
    MAX_HISTORY,
    NOT_SENT_KEY,
    Alert,
    Alerts,
    Event,
    Failing,
    PastEvent,
    shortened,
)
from keel.mesh.monitoring.alerting.alert_state import REMIND, siblings, text_of
from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import AT_ONCE, HOLD, TOGETHER, Severity
from keel.values.record_types import replace

RESOLVED = "resolved: no longer true"
"""Precedes the text of a resolved alert, which still describes the problem in the present tense."""


class Notice(Struct, frozen=True):
    event: Event
    alert: Alert
    has_hint: bool = True

    @property
    def text(self) -> str:
        alert = self.alert
        prefixes = {Event.REMINDER: f"{alert.severity} (reminder)", Event.CLOSED: RESOLVED}
        text = f"{prefixes.get(self.event, alert.severity)}: {text_of(alert)} ({alert.code})"
        if alert.over is None:
            return text
        day = "%Y-%m-%d " if alert.over.date() != alert.since.date() else ""
        return f"{text}. It lasted from {alert.since:%Y-%m-%d %H:%M} to {alert.over:{day}%H:%M} UTC"

    @property
    def hint(self) -> str:
        """Empty for a resolved alert, and if another notice of the message has the hint."""
        is_shown = self.has_hint and self.event is not Event.CLOSED
        return (self.alert.hint or self.alert.remedy) if is_shown else ""


def due(alerts: Alerts, channel: str, now: datetime) -> tuple[Notice, ...]:
    is_failing = any(entry.channel == channel for entry in alerts.failing)
    wanted = [
        alert
        for alert in alerts.open
        # A channel is never told about its own failure.
        if not (is_failing and alert.key == NOT_SENT_KEY and channel not in alert.told)
    ]
    events = {alert.key: _event(alert, wanted, channel, now) for alert in wanted}
    for alert in wanted:
        is_untold = alert.is_present and channel not in alert.told
        if is_untold and alert.code != Code.MEMBER_SUSPECT:  # That state lasts only seconds.
            others = {events[one.key] for one in siblings(alert, wanted)}
            # The first message of an incident has all of its alerts.
            if not others.isdisjoint((Event.RAISED, Event.REMINDER)):
                events[alert.key] = Event.RAISED
    return tuple(Notice(event, alert) for alert in wanted if (event := events[alert.key]))


def _event(alert: Alert, alerts: Sequence[Alert], channel: str, now: datetime) -> Event | None:
    sent = alert.told.get(channel)
    if alert.over is not None:
        # A channel that has missed the alert gets only its resolution.
        return Event.CLOSED if sent is not None or channel in alert.missed else None
    if not alert.is_present:
        return None
    # abs() keeps a time that was recorded while the clock was ahead from delaying an alert.
    if sent is not None:
        return Event.REMINDER if abs(now - sent) >= REMIND else None
    if channel != JOURNAL and _is_covered(alert, alerts, channel, now):
        return None
    delay = {None: entry_of(alert.code).delay, True: AT_ONCE, False: HOLD}[alert.at_once]
    return Event.RAISED if abs(now - alert.since) >= delay else None


def _is_covered(alert: Alert, alerts: Sequence[Alert], channel: str, now: datetime) -> bool:
    """Whether the channel knows the incident (M1). A consequence gets time to clear after it."""
    if alert.orphaned is not None and abs(now - alert.orphaned) < TOGETHER:
        return True
    sent = (one for one in siblings(alert, alerts) if one.over is None and channel in one.told)
    return any(one.severity in (Severity.CRITICAL, alert.severity) for one in sent)


def for_people(notices: Sequence[Notice]) -> list[Notice]:
    """Return the causes, each hint once, and then the consequences that are news."""
    shown: list[Notice] = []
    news = []
    for notice in notices:
        causes = [one.alert for one in notices if _explains(one, notice)]
        if not causes:
            shown.append(replace(notice, has_hint=all(one.hint != notice.hint for one in shown)))
        elif _is_news(notice.alert, causes):
            news.append(replace(notice, has_hint=False))
    return [*shown, *news]


def _explains(cause: Notice, notice: Notice) -> bool:
    is_root = cause.alert.caused_by is None
    return is_root and (cause.alert.code, cause.event) == (notice.alert.caused_by, notice.event)


def _is_news(consequence: Alert, causes: Sequence[Alert]) -> bool:
    """A message must name a lost quorum, and must not pass a critical problem off as a warning."""
    is_worse = consequence.severity is Severity.CRITICAL and all(
        cause.severity is not Severity.CRITICAL for cause in causes
    )
    return is_worse or consequence.code == Code.ETCD_NO_QUORUM


def mark_sent(alerts: Alerts, channel: str, notices: Iterable[Notice], now: datetime) -> Alerts:
    """Record that a channel accepted the notices, and drop resolved alerts with no notice left."""
    events = {notice.alert.key: notice.event for notice in notices}
    updated = []
    for alert in alerts.open:
        event = events.get(alert.key)
        told = dict(alert.told)
        if event is Event.CLOSED:
            told.pop(channel, None)
        elif event is not None:
            told[channel] = now
        missed = tuple(one for one in alert.missed if one != channel or event is None)
        updated.append(replace(alert, told=told, missed=missed))
    failing = tuple(entry for entry in alerts.failing if entry.channel != channel)
    return replace(alerts, open=_unfinished(updated), failing=failing)


def _unfinished(alerts: Iterable[Alert]) -> tuple[Alert, ...]:
    return tuple(alert for alert in alerts if alert.over is None or alert.told or alert.missed)


def mark_logged(alerts: Alerts, notices: Sequence[Notice], now: datetime) -> Alerts:
    """Record that the journal has the notices, and keep them for `keel mesh log`."""
    events = (_past_event(notice, now) for notice in notices if notice.event is not Event.REMINDER)
    history = (*alerts.history, *events)[-MAX_HISTORY:]
    return replace(mark_sent(alerts, JOURNAL, notices, now), history=history)


def _past_event(notice: Notice, now: datetime) -> PastEvent:
    alert = notice.alert
    return PastEvent(
        time=now,
        event=notice.event,
        code=alert.code,
        subject=alert.subject,
        severity=alert.severity,
        since=alert.since,
        text=shortened(alert.text),
    )


def mark_failed(
    alerts: Alerts, channel: str, notices: Iterable[Notice], text: str, now: datetime
) -> Alerts:
    keys = {notice.alert.key for notice in notices}
    updated = (
        replace(alert, missed=tuple(sorted({*alert.missed, channel})))
        if alert.key in keys
        else alert
        for alert in alerts.open
    )
    since = next((entry.since for entry in alerts.failing if entry.channel == channel), now)
    others = (entry for entry in alerts.failing if entry.channel != channel)
    failing = (*others, Failing(channel=channel, text=text, since=since))
    return replace(alerts, open=tuple(updated), failing=failing)


def keep_channels(alerts: Alerts, channels: Iterable[str]) -> Alerts:
    """Forget the channels that were removed from the spec, so that they keep no alert open.

    A channel counts as failing only while a notice waits for it, because only a delivery can show
    that the channel works again.
    """
    known = {JOURNAL, *channels}
    kept = _unfinished(
        replace(
            alert,
            told={channel: when for channel, when in alert.told.items() if channel in known},
            missed=tuple(channel for channel in alert.missed if channel in known),
        )
        for alert in alerts.open
    )
    awaited = {channel for alert in kept for channel in alert.missed}
    failing = tuple(entry for entry in alerts.failing if entry.channel in awaited)
    return replace(alerts, open=kept, failing=failing)
