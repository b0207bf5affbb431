"""Patroni's hook `pre_promote`, which runs between the lock and the promotion.

While the hook waits, this host has the lock, so the other standbys leave the former primary. After
a refusal, Patroni releases the lock, and leaves the next election to the other hosts.

Invariants:
* A promotion is recorded before it is allowed. It is allowed only if this host still has the lock.
* The operator's consent allows one promotion. The hosts that it passes over keep their data.
"""

from __future__ import annotations

from keel_postgresql import patroni, room
from keel_postgresql.failover import keys, record, rule, survey
from keel_postgresql.failover.record import Record
from keel_postgresql.failover.rule import Answer, Promotion, Survey, Verdict
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.patroni import Config

POLL_SECONDS = 0.2
SLOW_POLL_SECONDS = 2
QUICK_SECONDS = 5
"""A failover that can succeed usually does so within this time."""
SILENCE_SECONDS = 30
REPLAY_SECONDS = 300
"""The hook waits this long while a host still replays its log."""


def judge(host: Host, found: Survey, known: Record) -> Verdict:
    """Apply the rule, with its exceptions for the operator's consent and for a full disk."""
    if record.consent(host).exists() and not found.own.is_replaying:
        return Verdict(Answer.YES, "the operator has chosen this host")
    if found.own.name in known.passed_over and not found.own.is_replaying:
        return Verdict(Answer.NO, "an earlier primary has continued without its log")
    # The last primary keeps its role, so that the roles do not circle among full hosts.
    if room.is_full(host) and not found.was_primary:
        return Verdict(Answer.NO, "its disk is full")
    return rule.decide(found)


def attempt(host: Host, config: Config) -> tuple[Verdict, bool]:
    """Return the verdict, and whether a host still replays. Raises Failure and SqlError."""
    members = patroni.members(host, config)
    if patroni.leader_among(members) != config.name:
        raise Failure("etcd does not show that this host has the lock")
    known = record.read(host, config.api)
    found, errors = survey.take(host, config, members, known)
    verdict = judge(host, found, known)
    if verdict.answer is Answer.YES:
        is_forced = rule.decide(found).answer is not Answer.YES or config.name in known.passed_over
        passed_over = known.hosts - {config.name, *found.witnesses} if is_forced else ()
        if is_forced:
            record.protect_old_data(host)
        promotion = Promotion(name=config.name, timeline=found.own.position.timeline + 1)
        record.note_promotion(host, config, promotion, passed_over=passed_over)
        keys.end_timeline(host, config, found.own.position)
        record.note_return(host, config, known)
        record.consent(host).unlink(missing_ok=True)
    elif errors:
        verdict = Verdict(verdict.answer, f"{verdict.reason} ({'; '.join(errors)})")
    return verdict, any(one.is_replaying for one in (found.own, *found.others))


def allows_promotion(host: Host) -> bool:
    config, begun = patroni.read_config(host), host.monotonic()
    said, deadline = "", begun + SILENCE_SECONDS
    while True:
        try:
            verdict, is_replaying = attempt(host, config)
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
