"""The checks for alerts that `keel mesh sync` makes between two runs of `keel mesh etcd tend`, and
the file for the node exporter.

A lost quorum is alerted within two minutes. etcd notices the loss within 10 s, and the next sync
comes within 65 s. That sync notes the time and starts a tend, which waits until ELECTION_SECONDS
have passed. The rest of the two minutes is for the status and the delivery.

This module imports no X.509 code. That would add 50% to the CPU time of a sync, which runs every
minute.
"""

import math
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta

from keel.mesh.etcd.local import work
from keel.mesh.etcd.local.quota_policy import NEARLY_FULL_PERCENT, percent
from keel.mesh.etcd_ids import id_text
from keel.mesh.monitoring.alerting import alert_state, notices
from keel.mesh.monitoring.alerting.alert_records import (
    JOURNAL,
    MAX_HISTORY,
    Alert,
    Alerts,
    Election,
)
from keel.mesh.monitoring.alerting.textfile import Gauge, gauge
from keel.mesh.monitoring.deciding import liveness
from keel.mesh.monitoring.deciding.check_results import failing
from keel.mesh.monitoring.observing import checks, liveness_file
from keel.mesh.monitoring.problems import catalog
from keel.mesh.monitoring.problems.catalog import entry_of, warn
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import AT_ONCE, Problem, Scope, Severity
from keel.mesh.node import last_pass, metrics_file, space_sample, spec_file, store, units
from keel.mesh.node.store import Node
from keel.mesh.services import instances
from keel.mesh.services.instances import Seen
from keel.ports import Host
from keel.ports.etcd import Alarm, EtcdStatus
from keel.results.errors import EtcdError, KeelError, StateCorrupt
from keel.spec.model import Monitor, Spec
from keel.values.record_types import replace
from keel.values.types import LOCALHOST

TENDED = "keel_tend_last_success_timestamp_seconds"
ELECTION_SECONDS = 25.0
"""etcd may have no leader for this long without an alert. An election is repeated every 5 to 10 s,
so two elections in a row may fail."""
POLL_SECONDS = 1.0
STATUS_SECONDS = 5.0
REST_SECONDS = 30.0
"""A lasting condition starts at most one tend in this time. A tend may start a sync, so the two
passes would otherwise keep starting each other."""


def load_alerts(host: Host) -> Alerts:
    return store.load_anyway(host, Alerts, host.paths.alerts) or Alerts()


def allow_tend(host: Host, spec: Spec) -> None:
    """Let the tend run if the operator monitors this node. Without etcd, systemd would skip it."""
    is_monitored = (
        spec.monitor != Monitor()
        or spec.services
        or host.files.exists(host.paths.checks)
        or metrics_file.is_wanted(host, spec)
    )
    if is_monitored and not host.files.exists(host.paths.monitored):
        store.save_optional(host, host.paths.monitored, b"")


def wake_tend_if_due(host: Host, node: Node) -> None:
    """Start `keel mesh etcd tend` if an alert is due, so that the alert is not delayed."""
    local = _ask_etcd(host, renew_evidence=True)
    try:
        due = _is_alert_due(host, node, local)
    except StateCorrupt:
        return  # The next run of `keel mesh etcd tend` reports the damage.
    if due:
        host.files.remove(host.paths.alerts_checked)
        units.trigger_tend(host)


def _is_alert_due(host: Host, node: Node, local: EtcdStatus | None) -> bool:
    """Whether an open alert is due, or a change can be seen without a ping."""
    alerts = load_alerts(host)
    now = host.clock.now()
    _note_leader(host, local)
    if local is not None and local.leader:
        _note_election(host, node, alerts, local)
    if notices.due(alerts, JOURNAL, now) or alert_state.has_resolution(alerts, now):
        return True
    has_lost_quorum = alert_state.is_raised(alerts, Code.ETCD_NO_QUORUM)
    if local is not None and _is_leaderless(local) != has_lost_quorum:
        return True
    present = [alert for alert in alerts.open if alert.is_present]
    known = {alert.subject for alert in present if alert.code == Code.CHECK_FAILED}
    if known != {result.name for result in failing(checks.current(host))}:
        return True
    known = {alert.subject for alert in present if alert.code == Code.SERVICE_UNHEALTHY}
    if known != _unhealthy_services(host, node):
        return True
    has_changed = _needs_a_look(host, node, present) or _has_room_changed(
        host, node, local, present
    )
    if has_changed and _has_rested(host):
        last_pass.stamp(host, host.paths.tend_woken)
        return True
    alarms = local.alarms if local else ()
    codes = {catalog.ALARMS[alarm] for _, alarm in alarms}
    codes |= {Code(clash.code) for clash in node.view.warnings}
    urgent = {code for code in codes if entry_of(code).delay == AT_ONCE}
    return not urgent <= {alert.code for alert in present}


def _unhealthy_services(host: Host, node: Node) -> set[str]:
    seen = store.load_optional(host, Seen, host.paths.services_seen)
    services = instances.by_service(node, seen.listings).items() if seen else ()
    return {name for name, found in services if not all(one.is_healthy for one in found)}


def _needs_a_look(host: Host, node: Node, present: Sequence[Alert]) -> bool:
    """Whether the tend's own period is too long for the state of these alerts."""
    # Notice soon when these alerts end. The other members show a shared alert, and an orphaned
    # alert is sent unless it clears shortly after its cause.
    if any(
        is_shared(alert) or alert.orphaned or alert.code == Code.CLIENT_REFUSED for alert in present
    ):
        return True
    # The diagnosis of an outage changes in its first minutes, as more members count as down.
    if any(alert.is_outage and JOURNAL not in alert.told for alert in present):
        return True
    return _has_silence_changed(host, node, present)


def _has_room_changed(
    host: Host, node: Node, local: EtcdStatus | None, present: Sequence[Alert]
) -> bool:
    """Whether this node's database has become nearly full, or a full one takes writes again."""
    if local is None or any(alarm is Alarm.FULL for _, alarm in local.alarms):
        return False
    if any(alert.code == Code.ETCD_FULL for alert in present):
        return True
    quota_mb = space_sample.load(host, node.me).quota_mb
    if quota_mb is None or percent(quota_mb, local.db_size_bytes) < NEARLY_FULL_PERCENT:
        return False
    return not any(alert.code == Code.ETCD_FILLS and alert.at_once for alert in present)


def _has_rested(host: Host) -> bool:
    return last_pass.age(host, host.paths.tend_woken) >= REST_SECONDS


def is_shared(alert: Alert) -> bool:
    """Whether the other members learn this problem from alerts.json. Checks have newer results."""
    is_own = entry_of(alert.code).scope is Scope.NODE and alert.code != Code.CHECK_FAILED
    return (
        is_own
        and alert.is_present
        and alert.severity is Severity.CRITICAL
        and not alert.is_consequence
    )


def _has_silence_changed(host: Host, node: Node, present: Sequence[Alert]) -> bool:
    """Whether an outage has begun or ended. The tend's own period would blur its times."""
    samples = liveness_file.load(host).peers
    now = host.clock.monotonic()
    known = {alert.subject: alert.code for alert in present if alert.code in SILENT_MEMBER}
    for member in store.others(node):
        silence = liveness.silent_seconds(samples.get(member.wireguard or ""), now=now)
        was_down = known.get(member.display) == Code.MEMBER_DOWN
        if silence is not None and (silence >= liveness.DOWN_SECONDS) != was_down:
            return True
    return False


def _note_election(host: Host, node: Node, alerts: Alerts, local: EtcdStatus) -> None:
    """Keep a new leader for `keel mesh log`. Each election begins a new term."""
    last = alerts.elections[-1] if alerts.elections else None
    if last is not None and (last.cluster_id, last.term) == (local.cluster_id, local.raft_term):
        return
    try:
        listed = host.etcd_at(LOCALHOST).listed(timeout_seconds=STATUS_SECONDS)
    except EtcdError:
        return  # The next sync tries again.
    address = next((entry.address for entry in listed if entry.id == local.leader), None)
    leader = node.view.by_address(address) if address else None
    election = Election(
        time=host.clock.now(),
        cluster_id=local.cluster_id,
        term=local.raft_term,
        leader=leader.display if leader else id_text(local.leader),
    )
    with store.locked(host):
        alerts = load_alerts(host)
        elections = (*alerts.elections, election)[-MAX_HISTORY:]
        store.save_anyway(host, host.paths.alerts, replace(alerts, elections=elections))


def is_leader_lost(host: Host) -> bool:
    """Whether etcd has had no leader for longer than an election takes.

    If a sync has only just found etcd without a leader, wait for the election.
    """
    while (seconds := last_pass.age(host, host.paths.leaderless)) < math.inf:
        if not _is_leaderless(_ask_etcd(host)):
            host.files.remove(host.paths.leaderless)
            break
        if seconds >= ELECTION_SECONDS:
            return True
        host.console.waiting("Waiting for etcd to elect a leader")
        host.clock.sleep(POLL_SECONDS)
    return False


def _note_leader(host: Host, local: EtcdStatus | None) -> None:
    """Keep the time since which etcd has had no leader."""
    is_noted = last_pass.age(host, host.paths.leaderless) < math.inf
    if _is_leaderless(local) and not is_noted:
        last_pass.stamp(host, host.paths.leaderless)
    elif is_noted and not _is_leaderless(local):
        host.files.remove(host.paths.leaderless)


def _is_leaderless(local: EtcdStatus | None) -> bool:
    """etcd responds only after it has had a leader. So an etcd that is starting does not count."""
    return local is not None and not local.leader


def _ask_etcd(host: Host, *, renew_evidence: bool = False) -> EtcdStatus | None:
    """An etcd that does no work counts as one without a leader."""
    try:
        local = host.etcd_at(LOCALHOST).status(timeout_seconds=STATUS_SECONDS)
    except EtcdError:  # This includes nodes that run no etcd.
        return None
    has_failed = renew_evidence and not work.renew_evidence(host, local)
    return replace(local, leader=0) if has_failed or work.is_stalled(host, local) else local


def report_silent_tend(host: Host) -> None:
    """If the etcd timer has stopped, replace its stale metrics with the warning `tend-silent`."""
    if last_pass.silent_seconds(host) is not None:
        tended = host.clock.now() - timedelta(seconds=last_pass.seconds_since_tend(host))
        with suppress(KeelError):  # The sync must go on, and the metrics' age raises an alert too.
            spec = spec_file.read_or_recover(host)
            write_textfile(host, tended, [warn(Code.TEND_SILENT)], spec=spec)


def write_textfile(
    host: Host,
    tended: datetime,
    warnings: Iterable[Problem],
    more: Iterable[Gauge] = (),
    *,
    spec: Spec,
) -> None:
    """Write the node exporter's textfile, if this node has an exporter."""
    if not metrics_file.is_wanted(host, spec):
        return
    gauges = [gauge(TENDED, "When keel mesh etcd tend last finished.", tended.timestamp())]
    text = "1 while the warning is active. docs/trouble.md explains each code."
    series: dict[tuple[str, Severity], bool]
    series = {(code, kind.severity): False for code, kind in catalog.WARNINGS.items()}
    series |= {(warning.code, warning.severity): True for warning in warnings}
    for (code, severity), is_set in series.items():
        gauges.append(gauge("keel_warning", text, is_set, code=code, severity=severity))
    families: dict[str, list[str]] = {}
    for name, text, line in (*gauges, *more):
        families.setdefault(name, [f"# HELP {name} {text}", f"# TYPE {name} gauge"]).append(line)
    data = "".join(f"{line}\n" for lines in families.values() for line in lines).encode()
    metrics_file.write(host, spec, data)
