"""Reports a time at which all members were off, so that no member could send an alert.

The problem is over when it is found. So each channel gets only a resolution, as it does after any
outage during which it was unreachable.
"""

from collections.abc import Collection, Iterator
from datetime import timedelta

from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.majority import majority_of
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import HISTORY
from keel.mesh.monitoring.alerting import timeline
from keel.mesh.monitoring.alerting.alert_records import JOURNAL, Alert, Episode
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.monitoring.alerting.timeline import History
from keel.mesh.monitoring.deciding.liveness import DOWN_SECONDS
from keel.mesh.monitoring.observing import liveness_file
from keel.mesh.monitoring.problems.problem import Severity
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.values.record_types import replace

CODE = "mesh-down"
ASK_FOR = timedelta(minutes=12)
"""The other members may boot later. By this time, this node has raised `member-down` for them."""


def report(host: Host, node: Node, channels: Collection[str]) -> None:
    """Store an alert if the other members were off with this node. Call this after a status."""
    own = store.load_optional(host, Episode, host.paths.downtime)
    if own is None:
        return
    is_late = own.until is None or abs(host.clock.now() - own.until) >= ASK_FOR
    # A silent member may have been running all the time, while this site's router is still booting.
    needed = majority_of(len(node.view.members)) if is_late else len(node.view.members)
    if alert := _alert(host, node, own, channels, needed):
        with store.locked(host):
            alerts = load_alerts(host)
            others = (one for one in alerts.open if one.code != CODE)
            store.save_anyway(host, host.paths.alerts, replace(alerts, open=(*others, alert)))
    if alert or is_late:
        host.files.remove(host.paths.downtime)


def _responding(host: Host, node: Node) -> Iterator[Member]:
    """The timeout for a silent member would delay the other alerts."""
    samples, now = liveness_file.load(host).peers, host.clock.monotonic()
    for member in store.others(node):
        sample = samples.get(member.wireguard or "")
        if sample and sample.answered_at is not None and now - sample.answered_at < DOWN_SECONDS:
            yield member


def _alert(
    host: Host, node: Node, own: Episode, channels: Collection[str], needed: int
) -> Alert | None:
    """`needed` members must respond, and all that respond must have been off."""
    asked = list(_responding(host, node))
    answers = rpc.poll(host, node, asked, Ask(), HISTORY, History)
    histories = {member.display: history for member, history in answers.items()}
    histories[node.name] = History(episodes=(own,))
    if len(histories) < needed:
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
