"""Turns warnings into alerts, and sends the alerts to their channels.

`raise_alerts` is the last step of `keel mesh etcd tend`. `deliver` runs in keel-mesh-alert.service.

Invariants:

* An alert is stored before it is sent, and is marked as sent only after the channel has accepted
  it. If the process is killed in between, the channel receives the alert twice.
* A channel that fails does not delay or stop the other channels. The failure itself becomes an
  alert.
* A failure to write the metrics stops no alert, because the metrics are written last.
* (A1) A status that cannot be collected resolves no alert. Nor is an alert about space resolved
  while that space cannot be seen, as after a power cut.
* (A2) A node that leaves the mesh resolves its alerts. A resolution that a channel has not accepted
  stays in alerts.json, and is sent after the node has joined again.
* A delivery that failed while members were silent says nothing about the channel. Once they respond
  again, the status leaves that failure out, unless the next attempt fails too.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from urllib.parse import urlsplit

from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcdstate import Failures
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.alerting import alert_state, blackout, chat_text, metrics
from keel.mesh.monitoring.alerting.alert_records import JOURNAL, Alerts, Event
from keel.mesh.monitoring.alerting.alert_watch import (
    is_leader_lost,
    load_alerts,
    write_textfile,
)
from keel.mesh.monitoring.alerting.notices import (
    Notice,
    due,
    for_people,
    keep_channels,
    mark_failed,
    mark_logged,
    mark_sent,
)
from keel.mesh.monitoring.alerting.textfile import Gauge
from keel.mesh.monitoring.deciding import etcd_space, silent_members, status_warnings, verdict
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.deciding.verdict import Verdict
from keel.mesh.monitoring.observing import checks, heartbeat, status
from keel.mesh.monitoring.problems.catalog import NOT_SENT, entry_of, of_failure, task_failed
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import Problem, Scope, Severity
from keel.mesh.node import last_pass, store
from keel.mesh.node.store import Node
from keel.places.unit_names import ALERT_UNIT
from keel.ports import Host
from keel.results.errors import AlertFailed, KeelError, Refused
from keel.results.outcome import Done, Incomplete, Plan, StepResult, done, nothing
from keel.spec.model import (
    AlertChannel,
    AppriseChannel,
    CommandTarget,
    MailChannel,
    Spec,
    WebhookChannel,
)
from keel.text import hint_steps
from keel.values.record_types import replace

STATUS_INTERVAL_SECONDS = 60.0
"""The minimum time between two checks. Each check pings all members, and passes can be frequent."""
QUIET_INTERVAL_SECONDS = 240.0
"""The minimum while no alert is open and no step fails. It is just below the timer's period."""
MAIL_COLUMNS = 76
SEND_SECONDS = 30.0
SERVING = (verdict.ClusterState.SERVING, verdict.ClusterState.HAS_LEADER)
REMEDY = "check monitor.channels in the spec, then run `keel mesh etcd alert --test`"
_AFTER_REMOVAL = (Code.ETCD_REMOVED, Code.ETCD_STILL_LISTED, Code.SIGNER_LOST)


class _Found(Struct, frozen=True, kw_only=True):
    warnings: Sequence[Problem]
    gauges: Sequence[Gauge] = ()
    verdict: Verdict | None = None  # None if the status cannot be collected.
    unmeasured: Sequence[tuple[Code, str]] = ()  # The codes and subjects of alerts (A1).


def raise_alerts(state: State, failures: Failures) -> StepResult:
    """Check the status, update alerts and metrics, and start the unit that sends the alerts."""
    host = state.host
    channels = channel_names(state.spec)
    leader_lost = is_leader_lost(host)
    is_urgent = leader_lost and not alert_state.is_raised(load_alerts(host), Code.ETCD_NO_QUORUM)
    if not is_urgent and _is_status_recent(host, failures):
        # A success would clear this step's failure, and its alert would come and go.
        if any(failure.code == NOT_SENT for failure in failures.entries):
            _refuse_if_unsent(host, load_alerts(host), channels, unit_failed=_has_unit_failed(host))
        return nothing("skipped, because the last check was recent")
    now = host.clock.now()
    current = _without_outdated(host, failures)
    found = _take_status(state, current, now, leader_lost=leader_lost)
    warnings, seen = found.warnings, found.verdict
    if leader_lost:
        warnings = [
            replace(w, at_once=True) if w.code == Code.ETCD_NO_QUORUM else w for w in warnings
        ]
    blackout.report(host, state.node, channels)
    with store.locked(host):
        before = load_alerts(host)
        alerts = alert_state.update(
            before,
            warnings,
            now,
            complete=seen is not None,  # A status that could not be collected resolves no alert.
            unmeasured=found.unmeasured,
            etcd_serves=seen is not None and seen.etcd in SERVING,
        )
        alerts = keep_channels(alerts, channels)
        notices = due(alerts, JOURNAL, now)
        alerts = mark_logged(alerts, notices, now)
        if alerts != before:
            store.save_anyway(host, host.paths.alerts, alerts)
    for notice in for_people(notices):
        host.console.say(
            f"alert: {notice.text}" + (f"; hint: {notice.hint}" if notice.hint else "")
        )
    is_well = seen is not None and seen.health is not verdict.Health.CRITICAL
    heartbeat.note_verdict(host, state.spec, is_well=is_well)
    if not is_well and not alert_state.is_raised(alerts, Code.HEARTBEAT_FAILED):
        heartbeat.forget_failure(host)
    unit_failed = False
    if heartbeat.is_due(host) or any(due(alerts, key, now) for key in channels):
        unit_failed = _has_unit_failed(host)
        host.units.start(ALERT_UNIT, block=False)
    last_pass.stamp(host, host.paths.alerts_checked)
    # The metrics are written last, so that their failure stops no alert.
    try:
        write_textfile(host, now, warnings, found.gauges, spec=state.spec)
    finally:
        _refuse_if_unsent(host, alerts, channels, unit_failed=unit_failed)
    if notices:
        return done("; ".join(notice.text for notice in notices))
    return nothing(f"no new alerts, {len(alerts.open)} open")


def _refuse_if_unsent(
    host: Host, alerts: Alerts, channels: Mapping[str, str], *, unit_failed: bool
) -> None:
    if unit_failed:
        host.files.remove(host.paths.delivery_excused)
        raise Refused(
            NOT_SENT,
            f"alerts may not have been sent, because {ALERT_UNIT} failed",
            f"fix the error that `journalctl -u {ALERT_UNIT}` shows, then run `keel mesh etcd"
            " alert --test`",
        )
    if first := next((entry for entry in alerts.failing if entry.channel in channels), None):
        since = codec.time_text(first.since)
        text = f"the channel {channels[first.channel]} has accepted no alerts since {since}"
        raise Refused(NOT_SENT, f"{text}: {first.text}", REMEDY)


def _for_mail(notice: Notice) -> str:
    hint = hint_steps.lines(notice.hint, MAIL_COLUMNS, label="  hint:")
    return "\n".join((notice.text, *hint))


def _without_outdated(host: Host, failures: Failures) -> Failures:
    """This step's last failure is over if the delivery has succeeded since."""
    others = tuple(failure for failure in failures.entries if failure.code != NOT_SENT)
    if others == failures.entries or load_alerts(host).failing or _has_unit_failed(host):
        return failures
    return replace(failures, entries=others)


def _has_unit_failed(host: Host) -> bool:
    return host.units.state(ALERT_UNIT).active == "failed"


def _is_status_recent(host: Host, failures: Failures) -> bool:
    age = last_pass.age(host, host.paths.alerts_checked)
    if age >= QUIET_INTERVAL_SECONDS:
        return False
    return not (load_alerts(host).open or failures.entries) or age < STATUS_INTERVAL_SECONDS


def _take_status(state: State, failures: Failures, now: datetime, *, leader_lost: bool) -> _Found:
    """Collect the status for the alerts and the metrics.

    A failed step usually raises an alert immediately. So each failure gets its own warning, even if
    the status has merged it into another warning, or if the status cannot be collected.
    """
    failed = [of_failure(failure) for failure in failures.entries]
    try:
        mesh, etcd = status.collect_all(state, failures)
        if leader_lost:
            mesh = silent_members.with_silent_voters_down(mesh)
        warnings = status_warnings.detect(state.spec, mesh, etcd, now)
    except KeelError as error:
        failed.append(task_failed("status", error.rule, error.summary(), error.remedy()))
        return _Found(warnings=failed)
    shown = {(warning.code, warning.subject) for warning in warnings}
    merged = [warning for warning in failed if (warning.code, warning.subject) not in shown]
    found = status_warnings.explain([*warnings, *merged], mesh, etcd, now)
    gauges = [*metrics.gauges(mesh, etcd), *metrics.check_gauges(checks.current(state.host))]
    return _Found(
        warnings=[warning for warning in found if not _follows_from_removal(warning)],
        gauges=gauges,
        verdict=verdict.judge(mesh, etcd, verdict.overview(mesh, etcd), warnings),
        unmeasured=list(_unmeasured(mesh, etcd)),
    )


def _follows_from_removal(warning: Problem) -> bool:
    """A removed node hears no member and has no etcd, although nothing has failed."""
    is_expected = entry_of(warning.code).scope is Scope.OUTAGE or warning.code in _AFTER_REMOVAL
    return is_expected and warning.implied_by == Code.NODE_REMOVED


def _unmeasured(mesh: MeshReport, etcd: EtcdReport) -> Iterator[tuple[Code, str]]:
    if etcd.in_cluster and not etcd_space.is_measured(etcd, mesh.node.name):
        yield Code.ETCD_FILLS, ""
    if etcd.refused_clients is None:
        yield from ((Code.CLIENT_REFUSED, member.display) for member in mesh.node.view.members)
    for report in mesh.members:
        if report.member.facts.has_low_disk:
            yield Code.DISK_LOW, report.member.display


def deliver(
    host: Host, spec: Spec, *, is_trial: bool = False
) -> Done[tuple[str, ...]] | Incomplete[tuple[str, ...]]:
    """Send the due notices and the heartbeat in parallel. Return who accepted them."""
    labels = channel_names(spec)
    alerts = load_alerts(host)
    now = host.clock.now()
    unsent = {key: notices for key in labels if (notices := due(alerts, key, now))}
    if is_trial:
        trial = Problem(
            code="trial",
            severity=Severity.WARNING,
            text="this is a test alert",
            remedy="no action is needed",
        )
        unsent = dict.fromkeys(labels, (Notice(Event.RAISED, alert_state.new_alert(trial, now)),))
    heartbeat_url = spec.monitor.heartbeat if is_trial or heartbeat.is_due(host) else None
    if not unsent and not heartbeat_url:
        host.begin(Plan())
        return Done(value=())
    node = store.require(host)
    texts = {key: "; ".join(notice.text for notice in unsent[key]) for key in unsent}
    channels = {_identify(channel)[0]: channel for channel in spec.monitor.channels}
    sends = {key: partial(_send, host, node, channels[key], unsent[key], now) for key in unsent}
    if heartbeat_url:
        key = heartbeat.SETTING
        labels[key] = heartbeat.label(heartbeat_url)
        texts[key] = "this node is running"
        sends[key] = partial(host.alerts.heartbeat, heartbeat_url, timeout_seconds=SEND_SECONDS)
    host.begin(*((True, "tell", labels[k], f"notify {labels[k]}: {texts[k]}") for k in sends))
    accepted = []
    missing = []
    for key, error in host.alerts.at_once(sends, timeout_seconds=SEND_SECONDS):
        if error is None:
            accepted.append(labels[key])
        else:
            missing.append(f"{labels[key]}: {error.problem}")
        if key == heartbeat.SETTING:
            heartbeat.note_result(host, error)
        elif not is_trial:
            _note_delivery(host, key, unsent[key], error)
    if missing:
        return Incomplete(value=tuple(accepted), missing=tuple(missing), remedy=REMEDY)
    return Done(value=tuple(accepted), changed=tuple(f"notified {label}" for label in accepted))


def _note_delivery(
    host: Host, channel: str, notices: Sequence[Notice], error: AlertFailed | None
) -> None:
    with store.locked(host):
        alerts = load_alerts(host)
        now = host.clock.now()
        if error is None:
            alerts = mark_sent(alerts, channel, notices, now)
        else:
            alerts = mark_failed(alerts, channel, notices, error.problem, now)
        store.save_anyway(host, host.paths.alerts, alerts)
        is_cut_off = any(one.is_present and one.code in SILENT_MEMBER for one in alerts.open)
        if not alerts.failing or (error is not None and is_cut_off):
            # A failure while members were silent says nothing about the channel.
            store.save_optional(host, host.paths.delivery_excused, b"")
        elif error is not None:
            host.files.remove(host.paths.delivery_excused)


def resolve_all(host: Host, spec: Spec) -> bool:
    """Resolve every alert, and notify the channels (A2). A failure must not stop the leave.

    Return False if a channel still has to be notified.
    """
    now = host.clock.now()
    alerts = Alerts()
    try:
        with store.locked(host):
            alerts = load_alerts(host)
            if not alerts.open:
                return True
            alerts = alert_state.resolve_all(alerts, now)
            alerts = keep_channels(alerts, channel_names(spec))
            notices = due(alerts, JOURNAL, now)
            alerts = mark_logged(alerts, notices, now)
            store.save_anyway(host, host.paths.alerts, alerts)
        for notice in notices:
            host.console.say(f"alert: {notice.text}")
        if alerts.open:
            host.console.waiting("Sending the resolution of this node's alerts")
        problems = deliver(host, spec).missing
    except KeelError as error:
        host.console.say(f"Could not resolve this node's alerts: {error.summary()}")
        return not alerts.open
    for problem in problems:
        host.console.say(f"Could not send the resolution of the alerts to {problem}")
    return not problems


def channel_names(spec: Spec) -> dict[str, str]:
    """Map each channel's key in alerts.json to its name for people."""
    channels = enumerate(map(_identify, spec.monitor.channels))
    return {key: f"monitor.channels[{index}], {label}" for index, (key, label) in channels}


def is_mail(name: str) -> bool:
    """Whether a name from `channel_names` belongs to a mail channel."""
    return name.partition(", ")[2].startswith("mail to ")


def _identify(channel: AlertChannel) -> tuple[str, str]:
    """Return a key that does not depend on the spec's order, and a label. Neither has a secret."""
    match channel:
        case WebhookChannel(url=url):
            return f"webhook {_short_hash(url)}", f"webhook to {urlsplit(url).hostname}"
        case AppriseChannel(url=url):  # Even the host part of such a URL may be a secret.
            return f"apprise {_short_hash(url)}", f"Apprise to {url.partition(':')[0]}"
        case MailChannel(to=to):
            return f"mail {to}", f"mail to {to}"
        case CommandTarget(argv=argv):
            return f"command {argv[0]} {_short_hash(' '.join(argv))}", f"command {argv[0]}"


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def _send(
    host: Host, node: Node, channel: AlertChannel, notices: Sequence[Notice], now: datetime
) -> None:
    shown = for_people(notices)
    match channel:
        case WebhookChannel(url=url):
            host.alerts.webhook(url, _document(node, notices, now), timeout_seconds=SEND_SECONDS)
        case AppriseChannel(url=url):
            title = chat_text.title(node.name, shown)
            body = chat_text.body(shown)
            news = chat_text.worst_news(shown)
            host.alerts.apprise(url, title, body, news, timeout_seconds=SEND_SECONDS)
        case MailChannel(to=to):
            subject = f"keel on {node.name}: {shown[0].text}"
            if len(shown) > 1:
                subject += f" and {len(shown) - 1} more"
            text = "\n\n".join(map(_for_mail, shown))
            host.alerts.mail(to, subject, text, timeout_seconds=SEND_SECONDS)
        case CommandTarget(argv=argv):
            host.alerts.command(argv, _document(node, notices, now), timeout_seconds=SEND_SECONDS)


def _document(node: Node, notices: Sequence[Notice], now: datetime) -> bytes:
    """Return the JSON that a webhook receives as its body, and a command on standard input."""
    fields = ("code", "subject", "severity", "text", "remedy", "next", "caused_by", "since")
    alerts = [
        {"event": notice.event, **{name: getattr(notice.alert, name) for name in fields}}
        | {"until": notice.alert.over}
        for notice in notices
    ]
    head = {"schema": "keel.alert/1", "mesh": node.mesh, "node": node.name, "time": now}
    for_chats = chat_text.webhook_fields(node.name, for_people(notices))
    return json.dumps(codec.to_json({**head, "alerts": alerts, **for_chats})).encode()
