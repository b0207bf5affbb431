"""Tells another member the critical problems that only this node can see.

The answer has only stored results, so it delays no status.
"""

from collections.abc import Sequence
from contextlib import suppress

from keel.mesh.channel.handler_types import Request
from keel.mesh.monitoring.alerting.alert_records import Alert, shortened
from keel.mesh.monitoring.alerting.alert_watch import is_shared, load_alerts
from keel.mesh.monitoring.deciding.etcd_report import Role
from keel.mesh.monitoring.deciding.local_warnings import failed_checks
from keel.mesh.monitoring.observing import checks, etcd_status
from keel.mesh.monitoring.observing.member_health import MAX_PROBLEMS, HealthAnswer, Reported
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Severity
from keel.mesh.reach import reach_exchange
from keel.ports import Host
from keel.results.errors import StateCorrupt


def role(host: Host) -> Role:
    """Return the role for a ping. The channel cannot ask systemd whether a start keeps failing."""
    own = etcd_status.own_role(host)
    if own is Role.STARTING:
        with suppress(StateCorrupt):
            if any(one.code == Code.ETCD_DOWN and one.is_present for one in load_alerts(host).open):
                return Role.SILENT
    return own


def answer(request: Request) -> HealthAnswer:
    failed = failed_checks(checks.current(request.host))
    found = [(one.code, one.text) for one in failed if one.severity is Severity.CRITICAL]
    alerts: Sequence[Alert] = ()
    with suppress(StateCorrupt):  # The next tend repairs the file.
        alerts = load_alerts(request.host).open
    found += [(one.code, one.text) for one in alerts if is_shared(one)]
    critical = (Reported(code=code, text=shortened(text)) for code, text in found[:MAX_PROBLEMS])
    machines = {one.subject for one in alerts if one.code == Code.CLIENT_REFUSED and one.is_present}
    members = request.node.view.members
    refused = [one.name for one in members if one.display in machines and one.facts.etcd_clients]
    return HealthAnswer(
        paths=reach_exchange.answer(request),
        critical=tuple(critical),
        refused=tuple(refused[:MAX_PROBLEMS]) or None,
    )
