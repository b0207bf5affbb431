"""Adding, promoting and removing learners, and the order of their queue."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd.cluster import learner_plan
from keel.mesh.etcd.cluster.bootstrap_plan import Candidate
from keel.mesh.etcd.cluster.learner_plan import (
    AddLearner,
    Promote,
    RemoveLearner,
    ScaleView,
)
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcdstate.bootstraps import BootstrapMember
from keel.mesh.etcdstate.learner_log import EtcdHealth, LearnerLog, PendingLearner
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey
from tests.cases import cases

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
HOUR = timedelta(hours=1)
LEADER = "a"


def key(name):
    return SigningKey(f"{ord(name):02x}" * 32)


def number(name):
    return EtcdMemberId(ord(name))


def member(name):
    return BootstrapMember(address=IPv6Address(f"fd00::{ord(name):x}"), key=key(name))


def listed(name, *, learner=False, started=True):
    return ClusterMember(
        id=number(name),
        address=member(name).address,
        name=name,
        key=key(name),
        learner=learner,
        started=started,
    )


def health_of(name, *, applied=1000, commit=1000, leader=LEADER):
    return EtcdHealth(
        member_id=number(name),
        leader=number(leader) if leader else EtcdMemberId(0),
        commit=commit,
        applied=applied,
        learner=False,
    )


@pytest.mark.parametrize("beyond", [-1, 2**64])
@pytest.mark.parametrize("number_of", ["member_id", "leader", "commit", "applied"])
def test_a_health_report_with_a_number_beyond_64_bits_is_refused(number_of, beyond):
    with pytest.raises(ValueError, match="64-bit numbers"):
        replace(health_of("b"), **{number_of: beyond})  # type: ignore[arg-type]


def queued(name, *, answers=True):
    return Candidate(name=name, member=member(name), answers=answers)


def pending(name, *, ago=timedelta()):
    return PendingLearner(address=member(name).address, since=NOW - ago, key=key(name))


def view(*members, voters="abc", health=None, line=(), opens=None):
    """Return a view of three voters whose leader is a, plus the given members."""
    reports = tuple(health_of(name) for name in voters) if health is None else health
    by_id = {one.member_id: one for one in reports}
    everybody = (*(listed(name) for name in voters), *members)
    return ScaleView(
        members=tuple(replace(one, health=by_id.get(one.id)) for one in everybody),
        line=line,
        log=LearnerLog(open=opens),
    )


VOTERS = tuple(health_of(name) for name in "abc")
LEARNS = listed("d", learner=True)
UNSTARTED = listed("d", learner=True, started=False)


def brief(result):
    """Summarize a decision in a few words."""
    match result:
        case AddLearner(node=Candidate(name=name)):
            return f"add {name}"
        case Promote(member=member):
            return f"promote {member.name}"
        case RemoveLearner(member=member):
            return f"take {member.name} out"
        case Waiting(waiting_for=whom, why=why):
            return f"wait for {whom}: {why}"
        case None:
            return "nothing"


TABLE = {
    "all are in": (view(), "nothing"),
    "the next that answers is added": (
        view(line=(queued("d", answers=False), queued("e"))),
        "add e",
    ),
    "nobody in the line answers": (
        view(line=(queued("d", answers=False), queued("e", answers=False))),
        "wait for d, e: no node in the queue responds",
    ),
    "a voter is silent": (
        view(line=(queued("d"),), health=VOTERS[:2]),
        f"wait for c: {learner_plan.VOTER_DOWN}",
    ),
    "a learner that has not started": (
        view(UNSTARTED, line=(queued("e"),), opens=pending("d", ago=0.9 * HOUR)),
        "wait for d: etcd has not started on d yet",
    ),
    "one that never started": (view(UNSTARTED, opens=pending("d", ago=HOUR)), "take d out"),
    "nobody's, and started": (
        view(replace(LEARNS, key=None)),
        "wait for the removal of d: etcd lists d, which is not a member of the mesh",
    ),
    "a dead learner": (view(LEARNS), "wait for d: etcd on d does not respond"),
    "a learner that hears no leader": (
        view(LEARNS, health=(*VOTERS, health_of("d", leader=""))),
        "wait for d: etcd on d has no leader",
    ),
    "a slow learner, a day later": (
        view(
            LEARNS,
            health=(*VOTERS, health_of("d", applied=899)),
            opens=pending("d", ago=24 * HOUR),
            line=(queued("e"),),
        ),
        "wait for d: d is catching up (applied 899 of 1000 log entries)",
    ),
    "near": (view(LEARNS, health=(*VOTERS, health_of("d", applied=900))), "promote d"),
    "near, a voter silent": (
        view(LEARNS, health=(*VOTERS[:2], health_of("d"))),
        "wait for c: every voter must be healthy",
    ),
    "it hears another leader than that one itself": (
        view(LEARNS, health=(*VOTERS, health_of("d", leader="c"))),
        "wait for the next attempt: the members do not agree on the leader",
    ),
}


@pytest.mark.parametrize("case", TABLE)
def test_the_planner_takes_one_step(case):
    observed, wanted = TABLE[case]
    assert brief(learner_plan.plan_change(observed, NOW)) == wanted


def test_a_removed_learner_is_last_in_the_queue_until_it_becomes_a_voter():
    log = learner_plan.retire(LearnerLog(), key("d"), EtcdMemberId(7))
    assert [one.name for one in learner_plan.in_order((queued("d"), queued("e")), log)] == [
        "e",
        "d",
    ]
    assert learner_plan.former_id(learner_plan.update_log(log, (LEARNS,), NOW), key("d")) == 7
    assert learner_plan.update_log(log, (listed("d"),), NOW) == LearnerLog()


@cases(
    "hours, line, answers, reported",
    {
        "a day": (25, "e", "", True),
        "less than a day": (23, "e", "", False),
        "nobody waits": (25, "", "", False),
        "it answers": (25, "e", "d", False),
    },
)
def test_an_unresponsive_learner_that_blocks_the_queue_is_reported_after_a_day(
    hours, line, answers, reported
):
    observed = view(
        LEARNS,
        health=(*VOTERS, *(health_of(name) for name in answers)),
        line=tuple(queued(name) for name in line),
        opens=pending("d", ago=hours * HOUR),
    )
    assert (learner_plan.silent_learner(observed, NOW) is not None) is reported


def test_a_start_time_in_the_future_does_not_extend_a_learners_hour():
    log = LearnerLog(open=pending("d", ago=-timedelta(days=365)))
    result = learner_plan.update_log(log, (LEARNS,), NOW)
    assert result.open == pending("d")
    assert learner_plan.update_log(result, (LEARNS,), NOW + HOUR) == result
