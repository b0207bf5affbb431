"""Collects what the members have seen: their outages, their problems, and etcd's elections."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime

from keel.errors import StateCorrupt
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.records import HISTORY
from keel.mesh.monitoring.alerting import alert_state
from keel.mesh.monitoring.alerting.alert_records import Episode, Event, PastEvent
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.monitoring.alerting.timeline import History
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.record_types import replace


def answer(request: Request) -> History:
    return _own(request.host)


def _own(host: Host) -> History:
    alerts = load_alerts(host)
    return History(episodes=alert_state.episodes(alerts), elections=alerts.elections[1:])


def gather(
    host: Host, node: Node, alerts: Mapping[str, Sequence[PastEvent]], *, silent: Collection[str]
) -> dict[str, History]:
    """Return the history of each member that is not `silent`.

    A member's `alerts` stand in for the time in which it ran a release without a history.
    """
    present = [member for member in others(node) if member.display not in silent]
    asked = [member for member in present if member.speaks(HISTORY)]
    answers = rpc.poll(host, node, asked, Ask(), HISTORY, History)
    found = {member.display: answers.get(member, History()) for member in present}
    with suppress(StateCorrupt):  # The caller reports that this node's alerts are missing.
        found[node.name] = _own(host)
    return {name: _with_earlier(seen, alerts.get(name, ())) for name, seen in found.items()}


def _with_earlier(seen: History, alerts: Sequence[PastEvent]) -> History:
    start = min((episode.since for episode in seen.episodes), default=None)
    earlier = (one for one in _episodes(alerts) if not start or (one.until and one.until < start))
    return replace(seen, episodes=(*earlier, *seen.episodes))


def _episodes(alerts: Sequence[PastEvent]) -> Iterator[Episode]:
    last: dict[tuple[str, str, datetime], PastEvent] = {}
    for past in alerts:
        last[past.code, past.subject, past.since] = past
    for past in last.values():
        until = past.time if past.event is Event.CLOSED else None
        yield Episode(
            code=past.code, subject=past.subject, text=past.text, since=past.since, until=until
        )
