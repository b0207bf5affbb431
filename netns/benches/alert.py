"""Times the alert for a lost quorum, and counts the alerts for events that must cause none.

The links of all members are cut, so each member must send the alert. The cut comes just after a
sync of the first member, which then needs the longest time to notice the loss.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

from netns.benches import rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import alerts, etcdcluster
from netns.steps.leaders import leader_of

CODE = "etcd-no-quorum"
GOAL_SECONDS = 120.0
ALERT_SECONDS = 900.0
"""Long enough to measure an alert that only the etcd timer finds, and that is then held back."""
SYNC_UNIT = "keel-mesh-sync.service"
EARLIER_ALERTS = "/var/lib/keel/etcd/alerts.json"


def measure(lab: Lab, names: Sequence[Name], rounds: int, out: Say) -> list[Row]:
    for name in names:
        alerts.add_channel(lab, name)
    false_alerts = harmless_events(lab, names, out)
    seconds = [each for _ in range(rounds) for each in lose_quorum(lab, names, out)]
    return [
        Row(
            what="the quorum is lost, until each member has sent the alert (s)",
            keel=rows.listed(seconds, 0),
            goal=rows.at_most(seconds, GOAL_SECONDS, " s"),
        ),
        Row(
            what="alerts for a reboot, a crash of the leader and a restart of etcd",
            keel=str(false_alerts),
            goal=rows.at_most([false_alerts], 0, ""),
        ),
    ]


def harmless_events(lab: Lab, names: Sequence[Name], out: Say) -> int:
    """Return the number of alerts that the events have caused.

    The members sync without a pause meanwhile, so that they see every election.
    """
    for event in (_reboot, _crash, _restart_etcd):
        leader = leader_of(lab, names)
        loop = ["sh", "-c", f"while sleep 2; do systemctl start {SYNC_UNIT}; done"]
        others = [name for name in names if name != leader]
        for name in others:
            lab.exec(name, ["systemd-run", "--quiet", "--collect", "--unit=syncs", *loop])
        event(lab, leader)
        etcdcluster.wait_for_voters(lab, names)
        time.sleep(SETTLE_SECONDS)
        for name in others:
            lab.exec(name, ["systemctl", "stop", "syncs"])
    time.sleep(GOAL_SECONDS / 2)
    sent = [f"{name}: {alert.text}" for name in names for alert in alerts.delivered(lab, name)]
    out(f"alerts for harmless events: {'; '.join(sent) or 'none'}")
    return len(sent)


def _reboot(lab: Lab, leader: Name) -> None:
    lab.reboot(leader)


def _crash(lab: Lab, leader: Name) -> None:
    lab.kill(leader)
    time.sleep(2 * SETTLE_SECONDS)  # The other members elect a new leader.
    lab.start(leader)


def _restart_etcd(lab: Lab, leader: Name) -> None:
    lab.exec(leader, ["keel", "mesh", "etcd", "restart"])


def lose_quorum(lab: Lab, names: Sequence[Name], out: Say) -> list[float]:
    """Cut all links. Return the seconds until each member's alert, once all alerts are resolved."""
    for name in names:
        # keel takes a third outage for an intermittent problem, and resolves it after 30 minutes.
        lab.exec(name, ["rm", "-f", EARLIER_ALERTS])
    _wait_for_sync(lab, names[0])
    cut = time.time()
    for name in names:
        lab.cut(name)
    seconds = [_wait_for(lab, name, "raised", since=cut) for name in names]
    healed = time.time()
    for name in names:
        lab.heal(name)
    resolved = [_wait_for(lab, name, "closed", since=healed) for name in names]
    out(f"alerted after {rows.listed(seconds, 0)} s, resolved after {rows.listed(resolved, 0)} s")
    return seconds


def _wait_for_sync(lab: Lab, name: Name) -> None:
    def ended() -> str:
        argv = ["systemctl", "show", "-P", "InactiveEnterTimestampMonotonic", SYNC_UNIT]
        return lab.exec(name, argv).stdout

    before = ended()
    lab.wait(lambda: ended() != before, PATIENCE_SECONDS, f"the next sync of {name}")


def _wait_for(lab: Lab, name: Name, event: str, *, since: float) -> float:
    """Return the seconds from `since` until the member has delivered this event."""
    delays = partial(_delays, lab, name, event, since)
    lab.wait(lambda: bool(delays()), ALERT_SECONDS, f"{name} to report {CODE} as {event}")
    return delays()[0]


def _delays(lab: Lab, name: Name, event: str, since: float) -> list[float]:
    return [
        alert.time - since
        for alert in alerts.delivered(lab, name)
        if (alert.code, alert.event) == (CODE, event) and alert.time > since
    ]
