"""Reports a time at which all members were off, so that no member could send an alert.

The problem is over when it is found. So each channel gets only a resolution, as it does after any
outage during which it was unreachable.
"""

from collections.abc import Collection
from datetime import timedelta

from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.members import join_names
from keel.mesh.membership.records import HISTORY
from keel.mesh.monitoring.alerting import timeline
from keel.mesh.monitoring.alerting.alert_records import JOURNAL, Alert, Episode
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.monitoring.alerting.timeline import History
from keel.mesh.monitoring.problems.problem import Severity
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.record_types import replace

CODE = "mesh-down"
ASK_FOR = timedelta(minutes=12)
"""The other members may boot later. By this time, this node has raised `member-down` for them."""


def report(host: Host, node: Node, channels: Collection[str]) -> bool:
    """Store an alert if the other members were off with this node. Return whether they were."""
    own = load_alerts(host).unreported
    if own is None:
        return False
    alert = _alert(host, node, own, channels)
    if alert is None and own.until and abs(host.clock.now() - own.until) < ASK_FOR:
        return False
    with store.locked(host):
        alerts = load_alerts(host)
        found = (*(one for one in alerts.open if one.code != CODE), alert) if alert else alerts.open
        store.save_anyway(host, host.paths.alerts, replace(alerts, open=found, unreported=None))
    return alert is not None


def _alert(host: Host, node: Node, own: Episode, channels: Collection[str]) -> Alert | None:
    """Most members must respond, and all of those must have been off. Another may be dead."""
    asked = [member for member in store.others(node) if member.speaks(HISTORY)]
    answers = rpc.poll(host, node, asked, Ask(), HISTORY, History)
    histories = {member.display: history for member, history in answers.items()}
    histories[node.name] = History(episodes=(own,))
    if 2 * len(histories) <= len(node.view.members):
        return None
    for off in timeline.downtimes(histories):
        if off.names == histories.keys():
            return Alert(
                code=CODE,
                subject="",
                severity=Severity.CRITICAL,
                text=f"the mesh is down: keel is not running on {join_names(off.names)}",
                remedy="check the power supply of these machines",
                since=off.begin,
                cleared=off.end,
                over=off.end,
                missed=(JOURNAL, *channels),
            )
    return None
