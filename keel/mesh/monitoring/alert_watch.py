"""The checks for alerts that `keel mesh sync` makes between two runs of `keel mesh etcd tend`, and
the file for the node exporter.

This module imports no X.509 code. That would add 50% to the CPU time of a sync, which runs every
minute.
"""

import json
from collections.abc import Collection, Iterable
from datetime import datetime, timedelta

from keel.errors import EtcdError, StateCorrupt
from keel.mesh.etcd.errors import alarm_in
from keel.mesh.monitoring import alert_state, warning_catalog
from keel.mesh.node import last_pass, store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import LOCALHOST

TENDED = "keel_tend_last_success_timestamp_seconds"
Gauge = tuple[str, str, str]  # The name, the help text, and the sample's line in the textfile.


def load_alerts(host: Host) -> alert_state.Alerts:
    return store.load_anyway(host, alert_state.Alerts, host.paths.alerts) or alert_state.Alerts()


def wake_tend_if_due(host: Host, node: Node) -> None:
    """Start `keel mesh etcd tend` if an alert is due, so that the alert is not delayed."""
    try:
        due = _is_alert_due(host, node)
    except StateCorrupt:
        return  # The next run of `keel mesh etcd tend` reports the damage.
    if due:
        host.files.remove(host.paths.alerts_checked)
        units.kick_tend(host)


def _is_alert_due(host: Host, node: Node) -> bool:
    """Whether an open alert is due, or a new urgent problem can be seen without a ping."""
    alerts = load_alerts(host)
    if alert_state.due(alerts, alert_state.JOURNAL, host.clock.now()):
        return True
    try:
        errors = host.etcd_at(LOCALHOST).status(timeout_seconds=5.0).errors
    except EtcdError:  # This includes nodes that run no etcd.
        errors = ()
    codes = {warning_catalog.ALARMS[alarm] for _, alarm in filter(None, map(alarm_in, errors))}
    codes |= {clash.code for clash in node.view.warnings}
    return bool((codes & alert_state.AT_ONCE) - {alert.code for alert in alerts.open})


def report_silent_tend(host: Host) -> None:
    """If the etcd timer has stopped, replace its stale metrics with the warning `tend-silent`."""
    if last_pass.silent_seconds(host) is not None:
        tended = host.clock.now() - timedelta(seconds=last_pass.seconds_since_tend(host))
        write_textfile(host, tended, {"tend-silent"})


def gauge(name: str, text: str, value: float, **labels: str) -> Gauge:
    pairs = (f"{key}={json.dumps(label, ensure_ascii=False)}" for key, label in labels.items())
    return name, text, f"{name}{{{','.join(pairs)}}} {float(value)}"


def write_textfile(
    host: Host, tended: datetime, warning_codes: Collection[str], more: Iterable[Gauge] = ()
) -> None:
    """Write the node exporter's textfile, if its directory exists."""
    if not host.files.exists(host.paths.textfile.parent):
        return
    gauges = [gauge(TENDED, "When keel mesh etcd tend last finished.", tended.timestamp())]
    text = "1 while the warning is active. docs/trouble.md explains each code."
    for code, kind in warning_catalog.KINDS.items():
        is_set = code in warning_codes
        gauges.append(gauge("keel_warning", text, is_set, code=code, severity=kind.severity))
    families: dict[str, list[str]] = {}
    for name, text, line in (*gauges, *more):
        families.setdefault(name, [f"# HELP {name} {text}", f"# TYPE {name} gauge"]).append(line)
    data = "".join(f"{line}\n" for lines in families.values() for line in lines).encode()
    host.files.write(host.paths.textfile, data, mode=0o644)
