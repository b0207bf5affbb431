"""Keeps the times at which this node was off. If all members were off, nobody else saw that."""

import math
from contextlib import suppress
from datetime import datetime, timedelta

from keel.mesh.monitoring.alerting.alert_records import (
    MAX_HISTORY,
    NOT_RUNNING,
    SHORTEST_DOWNTIME,
    Episode,
)
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.node import last_pass, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace


def note(host: Host, node: Node, *, last_running: datetime | None) -> None:
    """Store an episode, if this node was last seen running well before its boot."""
    uptime = last_pass.age(host, host.paths.booted)
    if last_running is None or uptime == math.inf:
        return
    booted = host.clock.now() - timedelta(seconds=uptime)
    if booted - last_running < SHORTEST_DOWNTIME:
        return
    text = f"{node.name} was not running"
    off = Episode(code=NOT_RUNNING, subject=node.name, text=text, since=last_running, until=booted)
    with store.locked(host), suppress(StateCorrupt):  # The next tend repairs the file.
        alerts = load_alerts(host)
        episodes = (*alerts.episodes, off)[-MAX_HISTORY:]
        store.save_anyway(host, host.paths.alerts, replace(alerts, episodes=episodes))
        store.save_optional(host, host.paths.downtime, off)
        host.files.remove(host.paths.booted)  # One boot ends only one downtime.
