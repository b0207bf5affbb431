"""Patroni's hook `pre_promote`, which runs between the lock and the promotion.

While the hook waits, this host has the lock, so the other standbys leave the former primary. After
a refusal, Patroni releases the lock, and leaves the next election to the other hosts.

Invariants:
* A promotion is recorded before it is allowed. It is allowed only if this host still has the lock.
* The operator's consent allows one promotion. The hosts that it passes over keep their data.
* While a witness's disk may have gone back, the hook waits a little for the remaining host, and
  then passes over that host.
* The promotion of a held standby passes over all other hosts, because their positions may belong
  to the other history. No consent promotes a held standby whose log has lost the commit.
"""

from __future__ import annotations

from keel_postgresql import patroni, room, sql
from keel_postgresql.failover import hold, keys, record, rule, survey
from keel_postgresql.failover.record import Record
from keel_postgresql.failover.rule import Answer, Position, Promotion, Survey, Verdict
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.patroni import Config

POLL_SECONDS = 0.2
SLOW_POLL_SECONDS = 2
QUICK_SECONDS = 5
"""A failover that can succeed usually does so within this time."""
DOUBT_SECONDS = 20
"""Hosts that boot together usually report within this time."""
SILENCE_SECONDS = 30
REPLAY_SECONDS = 300
"""The hook waits this long while a host still replays its log."""


def judge(host: Host, found: Survey) -> Verdict:
    """Apply the rule, with its exceptions for the operator's consent and for a full disk."""
    if (held := hold.read(host)) and not held.is_in_log:
        return Verdict(Answer.NO, "only its running server has its last commits")
    if record.consent(host).exists() and not found.own.is_replaying:
        return Verdict(Answer.YES, "the operator has chosen this host")
    if found.own.is_barred and not found.own.is_replaying:
        return Verdict(Answer.NO, "an earlier primary has continued without its log")
    # The last primary keeps its role, so that the roles do not circle among full hosts.
    if room.is_full(host) and not found.was_primary:
        return Verdict(Answer.NO, "its disk is full")
    return rule.decide(found)


def replayed(host: Host, found: Survey) -> Position:
    """Return the end of the last whole record. The reported position may lie within a record."""
    with host.connect(seconds=20, host=str(host.layout.sockets), **survey.KEYWORDS) as session:
        ((offset,),) = session.query("select pg_last_wal_replay_lsn()::text")
    return Position(found.own.position.timeline, sql.position(offset))


def is_forced(found: Survey) -> bool:
    return rule.decide(found).answer is not Answer.YES or found.own.is_barred


def note_promotion(host: Host, config: Config, found: Survey, known: Record) -> None:
    """Raises Failure and SqlError."""
    promotion = Promotion(name=config.name, timeline=found.own.position.timeline + 1)
    if is_forced(found):
        record.protect_old_data(host)
        witnesses = () if hold.read(host) else found.witnesses
        missing = known.hosts - {config.name, *witnesses}
        record.note_promotion(host, config, promotion, passed_over=missing)
    elif doubted := known.doubted_by(found):
        after = None if found.has_old_record else replayed(host, found)
        record.note_promotion(host, config, promotion, passed_over=doubted, after=after)
        host.say(
            f"The promotion passes over {' and '.join(sorted(doubted))}, which has not reported,"
            " and keeps any commits that this host lacks."
        )
    else:
        record.note_promotion(host, config, promotion)
    keys.end_timeline(host, config, found.own.position)
    record.note_return(host, config, known)
    hold.release(host)
    record.consent(host).unlink(missing_ok=True)


def attempt(host: Host, config: Config, begun: float) -> tuple[Verdict, bool]:
    """Return the verdict, and whether a host still replays. Raises Failure and SqlError."""
    members = patroni.members(host, config)
    if patroni.leader_among(members) != config.name:
        raise Failure("etcd does not show that this host has the lock")
    known = record.read(host, config.api)
    found, errors = survey.take(host, config, members, known)
    verdict = judge(host, found)
    doubted = () if is_forced(found) else sorted(known.doubted_by(found))
    if verdict.answer is Answer.YES and doubted and host.monotonic() < begun + DOUBT_SECONDS:
        reason = f"a disk or etcd may have gone back in time, and {doubted[0]} has not reported"
        verdict = Verdict(Answer.NOT_YET, reason)
    if verdict.answer is Answer.YES:
        note_promotion(host, config, found, known)
    elif errors:
        verdict = Verdict(verdict.answer, f"{verdict.reason} ({'; '.join(errors)})")
    return verdict, any(one.is_replaying for one in (found.own, *found.others))


def allows_promotion(host: Host) -> bool:
    config, begun = patroni.read_config(host), host.monotonic()
    said, deadline = "", begun + SILENCE_SECONDS
    while True:
        try:
            verdict, is_replaying = attempt(host, config, begun)
        except (Failure, SqlError) as error:
            verdict, is_replaying = Verdict(Answer.NOT_YET, " ".join(str(error).split())), False
        if verdict.answer is Answer.YES:
            host.say(f"This host may be promoted, because {verdict.reason}.")
            return True
        now = host.monotonic()
        if is_replaying:
            deadline = min(now + SILENCE_SECONDS, begun + REPLAY_SECONDS)
        if verdict.answer is Answer.NO or now > deadline:
            host.say(f"This host is not promoted, because {verdict.reason}.")
            return False
        is_slow = now - begun > QUICK_SECONDS
        if is_slow and verdict.reason != said:
            host.say(f"The promotion waits, because {verdict.reason}.")
            said = verdict.reason
        host.sleep(SLOW_POLL_SECONDS if is_slow else POLL_SECONDS)
