"""Turns warnings into alerts (the tend's last step), and delivers them (keel-mesh-alert.service).

An alert is on disk before it is sent, and marked as sent only once a channel has accepted it: after
a kill in between it comes twice, but is never lost. A failing channel is an alert for the others.
"""

import hashlib
import json
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from urllib.parse import urlsplit

from keel import codec
from keel.errors import KeelError, Refused
from keel.mesh.etcdstate import Failures
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import alert_state, metrics, status, status_warnings
from keel.mesh.monitoring.alert_state import JOURNAL, Event, Notice
from keel.mesh.monitoring.alert_watch import Gauge, load_alerts, write_textfile
from keel.mesh.monitoring.warning_catalog import Severity, StatusWarning, of_failure, warn
from keel.mesh.node import last_pass, store
from keel.mesh.node.store import Node
from keel.outcome import Done, Incomplete, Plan, StepResult, done, nothing
from keel.ports import Host
from keel.spec.model import AlertChannel, CommandTarget, MailChannel, Spec, WebhookChannel
from keel.unit_names import ALERT_UNIT

STATUS_INTERVAL_SECONDS = 60.0
"""The least time between two full statuses: each pings all members, and passes may come fast."""
QUIET_INTERVAL_SECONDS = 240.0
"""The same while no alert is open and no step fails: just below the slow timer's period."""
SEND_SECONDS = 30.0
REMEDY = "see monitor.channels in the spec; `keel mesh etcd alert --test` tries each"


def raise_alerts(state: State, failures: Failures) -> StepResult:
    """Take a full status; update alerts, journal and metrics; start the unit that delivers."""
    host, channels = state.host, channel_names(state.spec)
    if _is_status_recent(host, failures):
        return nothing("looked a moment ago")
    now = host.clock.now()
    warnings, gauges = _take_status(state, failures, now)
    with store.locked(host):
        before = load_alerts(host)
        alerts = alert_state.keep_channels(alert_state.update(before, warnings, now), channels)
        notices = alert_state.due(alerts, JOURNAL, now)
        alerts = alert_state.mark_sent(alerts, JOURNAL, notices, now)
        if alerts != before:
            store.save_anyway(host, host.paths.alerts, alerts)
    for notice in notices:
        host.console.say(f"alert: {notice.text}; {notice.alert.remedy}")
    unit_failed = False
    if any(alert_state.due(alerts, key, now) for key in channels):
        unit_failed = host.units.state(ALERT_UNIT).active == "failed"
        host.units.start(ALERT_UNIT, block=False)
    last_pass.stamp(host, host.paths.alerts_checked)
    # last: a textfile that cannot be written must stop no alert
    write_textfile(host, now, {warning.code for warning in warnings}, gauges)
    if unit_failed:
        remedy = f"`journalctl -u {ALERT_UNIT}`; `keel mesh etcd alert --test` tries each channel"
        raise Refused("alert-not-told", f"no channel was told: {ALERT_UNIT} failed", remedy)
    if alerts.failing:
        first = alerts.failing[0]
        text = f"{channels[first.channel]} takes no alerts since {codec.time_text(first.since)}"
        raise Refused("alert-not-told", f"{text}: {first.text}", REMEDY)
    if notices:
        return done("; ".join(notice.text for notice in notices))
    return nothing(f"{len(alerts.open)} open, nothing new to tell")


def _is_status_recent(host: Host, failures: Failures) -> bool:
    age = last_pass.age(host, host.paths.alerts_checked)
    if age >= QUIET_INTERVAL_SECONDS:
        return False
    return not (load_alerts(host).open or failures.entries) or age < STATUS_INTERVAL_SECONDS


def _take_status(
    state: State, failures: Failures, now: datetime
) -> tuple[list[StatusWarning], list[Gauge]]:
    """Warnings and gauges. A failure of the tend alerts at once, so it is added even where status
    has folded it into another warning, or has itself failed."""
    failed = [of_failure(failure) for failure in failures.entries]
    try:
        mesh, etcd = status.collect_all(state, failures)
        warnings = status_warnings.warnings(state.spec, mesh, etcd, now)
    except KeelError as error:
        own = warn("etcd-failed", subject="status", detail=error.summary(), remedy=error.remedy())
        return [*failed, own], []
    return [*warnings, *(w for w in failed if w not in warnings)], [*metrics.gauges(mesh, etcd)]


def deliver(
    host: Host, spec: Spec, *, is_trial: bool = False
) -> Done[tuple[str, ...]] | Incomplete[tuple[str, ...]]:
    """Send each channel what is due, in parallel; return the names of those that accepted it."""
    labels, alerts, now = channel_names(spec), load_alerts(host), host.clock.now()
    due = {key: notices for key in labels if (notices := alert_state.due(alerts, key, now))}
    if is_trial:
        text = "this is a trial; nothing is wrong"
        trial = StatusWarning(code="trial", severity=Severity.WARNING, text=text, remedy="nothing")
        due = dict.fromkeys(labels, (Notice(Event.RAISED, alert_state.new_alert(trial, now)),))
    if not due:
        host.begin(Plan())
        return Done(value=())
    node = store.require(host)
    texts = {labels[key]: "; ".join(notice.text for notice in due[key]) for key in due}
    host.begin(*((True, "tell", label, text) for label, text in texts.items()))
    channels = {_identify(channel)[0]: channel for channel in spec.monitor.channels}
    sends = {key: partial(_send, host, node, channels[key], due[key], now) for key in due}
    accepted, missing = [], []
    for key, error in host.alerts.at_once(sends, timeout_seconds=SEND_SECONDS):
        if error is None:
            accepted.append(labels[key])
        else:
            missing.append(f"{labels[key]}: {error.problem}")
        if not is_trial:
            with store.locked(host):
                alerts, now = load_alerts(host), host.clock.now()
                if error is None:
                    alerts = alert_state.mark_sent(alerts, key, due[key], now)
                else:
                    alerts = alert_state.mark_failed(alerts, key, error.problem, now)
                store.save_anyway(host, host.paths.alerts, alerts)
    if missing:
        return Incomplete(value=tuple(accepted), missing=tuple(missing), remedy=REMEDY)
    return Done(value=tuple(accepted), changed=tuple(f"told {label}" for label in accepted))


def channel_names(spec: Spec) -> dict[str, str]:
    """Each channel's name for people, by its key in alerts.json."""
    channels = enumerate(map(_identify, spec.monitor.channels))
    return {key: f"monitor.channels[{index}], {label}" for index, (key, label) in channels}


def _identify(channel: AlertChannel) -> tuple[str, str]:
    """A key that survives a reordering of the spec, and a label. Neither shows a secret."""
    match channel:
        case WebhookChannel(url=url):
            return f"webhook {_short_hash(url)}", f"webhook to {urlsplit(url).hostname}"
        case MailChannel(to=to):
            return f"mail {to}", f"mail to {to}"
        case CommandTarget(argv=argv):
            return f"command {argv[0]} {_short_hash(' '.join(argv))}", f"command {argv[0]}"


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def _send(
    host: Host, node: Node, channel: AlertChannel, notices: Sequence[Notice], now: datetime
) -> None:
    match channel:
        case WebhookChannel(url=url):
            host.alerts.webhook(url, _document(node, notices, now), timeout_seconds=SEND_SECONDS)
        case MailChannel(to=to):
            subject = f"keel on {node.name}: {notices[0].text}"
            if len(notices) > 1:
                subject += f" and {len(notices) - 1} more"
            text = "\n\n".join(f"{notice.text}\n  do: {notice.alert.remedy}" for notice in notices)
            host.alerts.mail(to, subject, text, timeout_seconds=SEND_SECONDS)
        case CommandTarget(argv=argv):
            host.alerts.command(argv, _document(node, notices, now), timeout_seconds=SEND_SECONDS)


def _document(node: Node, notices: Sequence[Notice], now: datetime) -> bytes:
    """A webhook's body, and a command's stdin."""
    fields = ("code", "subject", "severity", "text", "remedy", "since")
    alerts = [
        {"event": notice.event, **{name: getattr(notice.alert, name) for name in fields}}
        for notice in notices
    ]
    head = {"schema": "keel.alert/1", "mesh": node.mesh, "node": node.name, "time": now}
    return json.dumps(codec.to_json({**head, "alerts": alerts})).encode()
