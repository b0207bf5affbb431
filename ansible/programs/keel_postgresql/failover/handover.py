"""Moves the role of the primary away from a full disk.

Such a server may refuse every connection, and still answer `pg_isready`, which is all that Patroni
asks. Patroni 4.0.7 would renew the lock for ever.

Invariants:
* The role moves only to a standby that has room. If no standby has room, the role stays.
* A host hands over at most once an hour, so a workload that fills every disk cannot make the roles
  circle.
* The successor passes the same guard as after any failover. If that guard would refuse, the role
  stays.
"""

from __future__ import annotations

from contextlib import suppress

from keel_postgresql import patroni, room, timer_state as state
from keel_postgresql.failover import record, survey
from keel_postgresql.failover.rule import Impasse
from keel_postgresql.host import HOUR, Failure, Host, SqlError
from keel_postgresql.layout import LIBRARY
from keel_postgresql.patroni import Config

LASTING_SECONDS = 10
"""A query's temporary files may fill the disk for a moment."""
# SQL has no function for the free space, so the standby's server runs a program.
REQUIRE_ROOM = f"copy (select where false) to program '{LIBRARY}/failover has-room'"
TOPIC = "handover"


def choose_successor(host: Host, config: Config) -> str:
    """Return the standby with room that has the most log. Raises Failure and Impasse."""
    known = record.read(host, config.api)
    peers = survey.running_peers(config, patroni.members(host, config))
    reports, with_room = [], {}
    for peer in (one for one in peers if one.name not in known.passed_over):
        with suppress(SqlError), survey.connect_to_peer(host, config, peer) as session:
            report = survey.read_report(host, session, peer.name, config.address)
            reports.append(report)
            session.query(REQUIRE_ROOM)
            with_room[peer.name] = report.position
    if not with_room:
        raise Failure("no standby that responds has room")
    with suppress(SqlError):  # A full server may be unable to report to the guard too.
        reports.append(survey.read_own_report(host, config))
    with_old_data = [one.name for one in reports if one.has_old_data]
    known.foresee(dict.fromkeys(one.name for one in reports), with_old_data=with_old_data)
    return max(with_room, key=lambda name: with_room[name])


def is_full_with_lock(host: Host, config: Config) -> bool:
    """The server's state does not matter. It may crash and start again, also as a standby."""
    return room.is_full(host) and patroni.has_lock(host, config.api)


def hand_over_if_full(host: Host, config: Config) -> None:
    if is_full_with_lock(host, config):
        host.sleep(LASTING_SECONDS)
    if not is_full_with_lock(host, config):
        state.forget(host, TOPIC)
        return
    stays = "This primary's disk is full, but {}. Hint: make room on this host."
    last = state.load(host, state.HANDED_OVER)
    if last is not None and host.monotonic() - last < HOUR:
        state.say(host, TOPIC, stays.format("it has already handed over within the last hour"))
        return
    try:
        successor = choose_successor(host, config)
    except (Failure, Impasse) as obstacle:
        state.say(host, TOPIC, stays.format(obstacle))
        return
    state.say(host, TOPIC, f"This primary's disk is full. Handing over to {successor}.")
    try:
        # A switchover would require a standby of the quorum, which the standbys may have left.
        patroni.order(host, config, "POST", "/failover", {"candidate": successor})
    except Failure as objection:
        # After 20 s, Patroni reports an unknown status, and goes on with the handover.
        if "status unknown" not in str(objection):
            state.say(host, TOPIC, f"The handover has failed, and will be repeated: {objection}")
            return
    state.store(host, state.HANDED_OVER, host.monotonic())
