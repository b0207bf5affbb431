"""The signer's log of learners and its queue, and what the planner concludes from them."""

from datetime import timedelta

from keel.mesh.etcd.cluster import learner_plan, learner_promotion
from keel.mesh.etcd.cluster.bootstrap_plan import Candidate
from keel.mesh.etcd.cluster.learner_plan import ScaleView
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcdstate import Queue, Queued, Wanted
from keel.mesh.etcdstate.learner_log import EtcdHealth, LearnerLog, PendingLearner
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId
from tests.cases import cases
from tests.etcdpki.make import NOW
from tests.etcdstate.make import address, key, party

HOUR = timedelta(hours=1)
LEADER = EtcdMemberId(ord("a"))


def listed(name, *, leader=LEADER, **changes):
    own = EtcdMemberId(ord(name))
    health = EtcdHealth(member_id=own, leader=leader, commit=9, applied=9, learner=False)
    voter = ClusterMember(
        id=own, name=name, address=address(name), key=key(name), learner=False, health=health
    )
    return replace(voter, **changes)


def added(name, when):
    return LearnerLog(open=PendingLearner(address=address(name), since=when, key=key(name)))


VOTERS = tuple(listed(name) for name in "abc")
SILENT = listed("d", learner=True, health=None)
UNSTARTED = replace(SILENT, started=False)
LINE = (Candidate(name="e", member=party("e"), answers=True),)


def test_no_learner_is_added_while_a_voter_answers_and_has_no_leader():
    view = ScaleView(members=(*VOTERS[:2], listed("c", leader=0)), line=LINE, log=LearnerLog())
    assert learner_plan.plan_change(view, NOW).waiting_for == "c"


def test_a_learner_that_follows_an_unknown_leader_is_not_promoted():
    learner = listed("d", learner=True, leader=ord("z"))
    assert isinstance(learner_promotion.check(learner, (*VOTERS, learner)), Waiting)


def test_a_new_learner_does_not_inherit_the_last_one_s_time():
    members = (*VOTERS, UNSTARTED)
    log = learner_plan.update_log(added("e", NOW - 5 * HOUR), members, NOW)
    assert log == added("d", NOW)
    change = learner_plan.plan_change(ScaleView(members=members, line=(), log=log), NOW)
    assert isinstance(change, Waiting)


@cases(
    "learner, log, reported",
    {
        "started": (SILENT, added("d", NOW - 24 * HOUR), True),
        "not in the log": (SILENT, LearnerLog(), False),
        "never started": (UNSTARTED, added("d", NOW - 24 * HOUR), False),
    },
)
def test_which_learner_is_reported_as_silent(learner, log, reported):
    view = ScaleView(members=(*VOTERS, learner), line=LINE, log=log)
    assert (learner_plan.silent_learner(view, NOW) is not None) is reported


def test_a_node_s_newest_former_id_counts_until_it_votes():
    log = LearnerLog()
    for name, former in (("d", 7), ("e", 8), ("d", 9)):
        log = learner_plan.retire(log, key(name), EtcdMemberId(former))
    assert [learner_plan.former_id(log, key(name)) for name in "dex"] == [9, 8, None]
    log = learner_plan.update_log(log, (*VOTERS, listed("d")), NOW)
    assert [learner_plan.former_id(log, key(name)) for name in "de"] == [None, 8]


def test_the_queue_keeps_waiting_times_and_other_requests():
    relay = Queued(what=Wanted.RELAY, subject=key("x"), since=NOW, why="-")
    queue = learner_plan.queue_of(Queue(entries=(relay,)), {key("d"): "-", key("e"): "-"}, NOW)
    queue = learner_plan.queue_of(queue, {key("e"): "-", key("f"): "-"}, NOW + HOUR)
    assert [(entry.what, entry.subject, entry.since) for entry in queue.entries] == [
        (Wanted.RELAY, key("x"), NOW),
        (Wanted.LEARNER, key("e"), NOW),
        (Wanted.LEARNER, key("f"), NOW + HOUR),
    ]
