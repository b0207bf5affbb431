"""Opens and resolves alerts to match the warnings. Pure.

An alert is identified by its code and subject. Its text may change while it is open. Once it is
raised, its severity can only rise, which causes a reminder at once. Outages are grouped by their
start, because the diagnosed cause changes while an outage lasts. The members do not agree on who
sends an alert, because they may be cut off from each other.

Invariants:
* (I1) The alerts of one event form an incident: outages that begin together, and a cause with its
  consequences. keel.mesh.monitoring.alerting.notices sends one message for an incident.
* The alerts of an outage are resolved together, unless some of them last much longer.
* A good result does not restart the delay of a warning that keeps returning. Its alert is resolved
  only after a long pause, so an intermittent problem is one alert.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from keel.mesh.monitoring.alerting.alert_records import (
    JOURNAL,
    MAX_HISTORY,
    MAX_OPEN,
    NOT_SENT_KEY,
    Alert,
    Alerts,
    Episode,
    Recent,
    shortened,
)
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import TOGETHER, Problem, Severity
from keel.values.record_types import replace

REMIND = timedelta(days=1)
INTERMITTENT = 3  # A warning with this many episodes is intermittent. A restart causes only one.
COMES_AND_GOES = "The problem comes and goes"
PAUSE = timedelta(minutes=30)  # After this time without the warning, the episodes are forgotten.
SHORTEST_OUTAGE = timedelta(seconds=90)
"""The log leaves out shorter silences, because a node that has just booted sees them too."""


def new_alert(warning: Problem, now: datetime) -> Alert:
    return Alert(
        code=warning.code,
        subject=warning.subject,
        severity=warning.severity,
        text=warning.text,
        remedy=warning.remedy,
        hint=warning.hint if warning.likely else "",
        next=warning.next,
        caused_by=warning.caused_by,
        since=warning.since or now,
        at_once=warning.at_once,
    )


def update(
    alerts: Alerts,
    warnings: Iterable[Problem],
    now: datetime,
    *,
    complete: bool = True,
    unmeasured: Collection[tuple[str, str]] = (),
    etcd_serves: bool = False,
) -> Alerts:
    """If the list of warnings is not `complete`, no alert is resolved.

    Nor is a raised alert whose key is `unmeasured`: its problem may go on unseen.
    """
    found = {(warning.code, warning.subject): new_alert(warning, now) for warning in warnings}
    recent = {
        (one.code, one.subject): one for one in alerts.recent if abs(now - one.cleared) < PAUSE
    }
    current = []
    ended = []
    for old in alerts.open:
        if old.key in found and old.over is None:
            current.append(_continued(old, found.pop(old.key), now))
        elif old.is_present and complete and not (old.told and old.key in unmeasured):
            current.append(replace(old, cleared=now))
            ended += [_episode(old, now)] if old.is_outage else []
        elif old.key in found:  # A warning that returns after its resolution is a new alert.
            found[old.key] = replace(found[old.key], missed=_awaiting_resolution(old))
        else:
            current.append(old)
    if NOT_SENT_KEY in found and any(
        one.is_outage and one.missed and one.cleared == now for one in current
    ):
        # The delivery failed during an outage that has just ended, so the next one should work.
        found[NOT_SENT_KEY] = replace(found[NOT_SENT_KEY], orphaned=now)
    current += [_opened(new, recent.pop(key, None)) for key, new in found.items()]
    current = _with_incidents(current)
    resolved = [alert for alert in current if _is_resolved(alert, current, now)]
    for alert in resolved:
        recent[alert.key] = _recent(alert, now)
        ended += [] if alert.is_outage else [_episode(alert, alert.cleared)]
    kept = (_settled(alert, resolved, etcd_serves=etcd_serves) for alert in current)
    return replace(
        alerts,
        open=tuple(alert for alert in kept if alert.over is None or alert.told or alert.missed)[
            :MAX_OPEN
        ],
        recent=tuple(recent.values())[-MAX_OPEN:],
        episodes=(*alerts.episodes, *filter(None, ended))[-MAX_HISTORY:],
    )


def resolve_all(alerts: Alerts, now: datetime) -> Alerts:
    """Resolve every alert without waiting for its warning to return."""
    cleared = update(alerts, (), now)
    told = (alert for alert in cleared.open if alert.told or alert.missed)
    return replace(cleared, open=tuple(replace(alert, over=alert.over or now) for alert in told))


def _awaiting_resolution(alert: Alert) -> tuple[str, ...]:
    """These channels need a last notice, even if the alert's successor is never raised."""
    return tuple(sorted({*alert.told, *alert.missed}))


def _opened(new: Alert, earlier: Recent | None) -> Alert:
    # The size of etcd's data swings between compactions, and those swings must not add up.
    if earlier is None or new.code == Code.ETCD_FILLS:
        return new
    alert = replace(new, episodes=earlier.episodes + 1)
    if alert.episodes < INTERMITTENT:
        return alert
    # A warning that keeps returning does not restart its delay.
    return replace(alert, since=earlier.since, returned=new.since)


def _continued(old: Alert, new: Alert, now: datetime) -> Alert:
    alert = replace(
        old,
        severity=new.severity,
        text=new.text,
        remedy=new.remedy,
        hint=new.hint,
        next=new.next,
        caused_by=new.caused_by,
        at_once=new.at_once,
    )
    if old.caused_by and not new.caused_by and not old.is_outage:
        alert = replace(alert, orphaned=now)
    elif old.orphaned and abs(now - old.orphaned) >= TOGETHER:
        alert = replace(alert, orphaned=None)
    if old.cleared is not None:
        alert = replace(
            alert, episodes=old.episodes + 1, returned=new.since, cleared=None, etcd_served=False
        )
    if not old.told or new.severity is old.severity:
        return alert
    if new.severity is Severity.CRITICAL:
        return replace(alert, told=dict.fromkeys(old.told, now - REMIND))
    return replace(alert, severity=old.severity)  # Otherwise each new rise would be a message.


def _with_incidents(alerts: Sequence[Alert]) -> list[Alert]:
    """Give each new alert its incident (I1). The causes come first, so that the rest finds them."""
    placed = {alert.key: alert for alert in alerts if alert.incident or alert.over}
    new = (alert for alert in alerts if alert.key not in placed)
    for alert in sorted(new, key=lambda alert: (not alert.is_outage, alert.caused_by is not None)):
        related = (one for one in placed.values() if _are_related(alert, one))
        own = f"{alert.code} {alert.subject} {alert.began.timestamp():.0f}"
        placed[alert.key] = replace(alert, incident=next((one.incident for one in related), own))
    return [placed[alert.key] for alert in alerts]


def _are_related(new: Alert, other: Alert) -> bool:
    if other.over is not None:
        return False
    if new.is_outage and other.is_outage:  # A member that fails an hour later is a new event.
        if other.told and other.subject != new.subject:
            # A further episode of `other` sends no message, so it must not cover another failure.
            return abs(new.since - other.since) <= TOGETHER
        return abs(new.began - other.began) <= TOGETHER
    return new.caused_by == other.code or (other.caused_by == new.code and not other.told)


def siblings(alert: Alert, alerts: Iterable[Alert]) -> Iterator[Alert]:
    """Yield the other alerts of the incident."""
    same = (one for one in alerts if alert.incident and one.incident == alert.incident)
    return (one for one in same if one.key != alert.key)


def _is_resolved(alert: Alert, alerts: Sequence[Alert], now: datetime) -> bool:
    if alert.cleared is None or alert.over is not None:
        return False
    if not alert.told:
        return True
    # An intermittent problem is resolved only after a long pause.
    if alert.episodes >= INTERMITTENT:
        return abs(now - alert.cleared) >= PAUSE
    # The alerts of an outage are resolved together.
    goes_on = any(one.is_present and one.is_outage for one in siblings(alert, alerts))
    may_return = alert.episodes > 1 and not alert.is_outage
    return not (goes_on or may_return) or abs(now - alert.cleared) >= TOGETHER


def has_resolution(alerts: Alerts, now: datetime) -> bool:
    """Whether the next update would resolve an alert whose warning has cleared earlier."""
    return any(_is_resolved(alert, alerts.open, now) for alert in alerts.open)


def _settled(alert: Alert, resolved: Sequence[Alert], *, etcd_serves: bool) -> Alert:
    if alert in resolved:
        return replace(alert, over=alert.cleared)
    is_seen = alert.is_present and alert.is_outage and etcd_serves
    return replace(alert, etcd_served=True) if is_seen else alert


def _recent(alert: Alert, now: datetime) -> Recent:
    return Recent(
        code=alert.code,
        subject=alert.subject,
        since=alert.since,
        cleared=alert.cleared or now,
        episodes=alert.episodes,
    )


def text_of(alert: Alert) -> str:
    is_intermittent = alert.episodes >= INTERMITTENT
    return f"{alert.text}. {COMES_AND_GOES}" if is_intermittent else alert.text


def _episode(alert: Alert, until: datetime | None) -> Episode | None:
    """The log has the raised alerts without their consequences, and shorter outages as well."""
    is_raised = JOURNAL in alert.told
    if alert.is_outage and alert.code != Code.MEMBER_SUSPECT:
        if not is_raised and until is not None and until - alert.began < SHORTEST_OUTAGE:
            return None
    elif not is_raised or alert.is_consequence:
        return None
    return Episode(
        code=alert.code,
        subject=shortened(alert.subject),
        text=text_of(replace(alert, text=shortened(alert.text))),
        since=alert.began if alert.is_outage else alert.since,
        until=until,
        etcd_served=alert.etcd_served,
    )


def episodes(alerts: Alerts) -> tuple[Episode, ...]:
    """Return the episodes for the log, including those that are not over."""
    lasting = (one for one in alerts.open if (one.is_present if one.is_outage else not one.over))
    return (*alerts.episodes, *filter(None, (_episode(one, None) for one in lasting)))[
        -MAX_HISTORY:
    ]


def is_raised(alerts: Alerts, code: Code) -> bool:
    """Whether an alert with this code was raised, and its warning has not cleared."""
    return any(one.code == code and one.is_present and JOURNAL in one.told for one in alerts.open)
