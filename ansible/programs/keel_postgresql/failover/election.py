"""What the timer does about the role of the primary.

Patroni 4.0.7 elects nobody if the standbys had left its quorum before the primary died, or if a
former primary has more log of an earlier timeline. The timer then asks for the promotion of a host
that the rule allows. The guard still decides.
"""

from __future__ import annotations

from collections.abc import Sequence

from keel_postgresql import patroni, timer_state as state
from keel_postgresql.failover import guard, handover, keys, record, survey
from keel_postgresql.failover.rule import Answer, Promotion
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.patroni import Config, Document, Member
from keel_postgresql.repair.primary import find_healthy

ELECTION_SECONDS = 10
"""Patroni's own election ends within this time."""
TOPIC = "election"


def is_vacant(members: Sequence[Member]) -> bool:
    """Without members, etcd cannot be read."""
    return bool(members) and patroni.leader_among(members) is None


def stand_for_election(host: Host, config: Config) -> None:
    host.sleep(ELECTION_SECONDS)
    members = patroni.members(host, config)
    if not is_vacant(members):
        return
    known = record.read(host, config.api)
    found, _ = survey.take(host, config, members, known)
    verdict = guard.judge(host, found)
    if verdict.answer is not Answer.YES:
        state.say(host, TOPIC, f"There is no primary. This host waits, because {verdict.reason}.")
    elif keys.request_promotion(host, config):
        line = f"There is no primary. This host asks for its promotion, because {verdict.reason}."
        state.say(host, TOPIC, line)


def complete_record(host: Host, config: Config, status: Document) -> None:
    """Record a primary that the guard has not promoted, and the hosts that stream from it."""
    known = record.read(host, config.api)
    last, own = known.last, Promotion(name=config.name, timeline=status["timeline"])
    rows = status.get("replication", [])
    names = {row["application_name"] for row in rows if row["state"] == "streaming"}
    if last != own and not known.is_former(own):
        # An old record may have forgotten a host that was passed over.
        missing = known.hosts - {config.name, *names} if known.is_before(own) else ()
        record.note_promotion(host, config, own, passed_over=missing)
    elif last and last != own and keys.has_lock(host, config):
        # Patroni 4.0.7 renews an expired lock without a look at the history, if its cache is old.
        # Any other host may have confirmed the commits of a later primary.
        record.note_promotion(host, config, own, passed_over=known.hosts - {config.name})
        host.say(
            f"This primary has taken the lock back after the promotion of {last.name}. The other"
            " hosts keep their data, which may have commits that this primary lacks."
        )
    if not names <= known.hosts:  # Any other client of the replication is no member.
        names &= {one.name for one in patroni.members(host, config)}
    record.add_hosts(host, config, known, {config.name, *names})


def end_doubt(host: Host, config: Config) -> None:
    """A host that has all of a primary's log also has every commit that it has ever confirmed."""
    primary = find_healthy(host, config) if host.layout.doubt.exists() else None
    if primary and (primary.name == config.name or config.name in primary.current_standbys()):
        host.layout.doubt.unlink()


def take_step(host: Host, config: Config, status: Document) -> None:
    """Raises Failure and SqlError."""
    is_primary = (status.get("role"), status.get("state")) == ("primary", "running")
    if status.get("cluster_unlocked"):
        if (status.get("role"), status.get("state")) == ("replica", "running"):
            stand_for_election(host, config)
        return
    state.forget(host, TOPIC)
    handover.hand_over_if_full(host, config)
    if is_primary and patroni.has_lock(host, config.api):
        complete_record(host, config, status)
    # A standby also streams from a host that still waits for its promotion.
    if record.consent(host).exists() and find_healthy(host, config):
        record.consent(host).unlink()
    end_doubt(host, config)


def tend(host: Host, config: Config) -> None:
    status = patroni.document(host, config.api, "/patroni")
    if not status or status.get("pause"):
        return
    try:
        take_step(host, config, status)
    except (Failure, SqlError, OSError) as error:
        state.say(host, TOPIC, f"The failover's next step waits: {' '.join(str(error).split())}")
