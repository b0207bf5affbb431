"""Collects what the members have seen: their outages, their problems, and etcd's elections."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import call_old, join_names
from keel.mesh.membership.records import HISTORY
from keel.mesh.monitoring.alerting import alert_state
from keel.mesh.monitoring.alerting.alert_records import Episode, Event, PastEvent, shortened
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.monitoring.alerting.timeline import FORMED, History
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace


def answer(request: Request) -> History:
    return _with_formation(request.host, request.node, _own(request.host))


def _with_formation(host: Host, node: Node, seen: History) -> History:
    """Only the signer has recorded when the current cluster began."""
    log = files.load_bootstrap_log(host)
    attempt = next((one for one in log.formations if one.formation == log.formed), None)
    if attempt is None:
        return seen
    names = join_names(node.name_of(member.key) for member in attempt.members)
    text = shortened(f"the etcd cluster was formed on {call_old(names)}")
    time = attempt.reserved
    formed = Episode(code=FORMED, subject=attempt.formation, text=text, since=time, until=time)
    return replace(seen, episodes=(*seen.episodes, formed))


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
    answers = rpc.poll(host, node, present, Ask(), HISTORY, History)
    found = {member.display: answers.get(member, History()) for member in present}
    with suppress(StateCorrupt):  # The caller reports that this node's alerts are missing.
        found[node.name] = _with_formation(host, node, _own(host))
    return {name: _with_earlier(seen, alerts.get(name, ())) for name, seen in found.items()}


def _with_earlier(seen: History, alerts: Sequence[PastEvent]) -> History:
    start = min(
        (episode.since for episode in seen.episodes if episode.code != FORMED), default=None
    )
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
