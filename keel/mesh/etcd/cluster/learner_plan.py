"""Decides the signer's next change to etcd's members: add, promote or remove a learner. Pure.

Invariants:
* There is at most one learner. The other nodes wait in a queue, in the order of their grants.
* A learner is added only if its node responded in this pass, and every voter is healthy.
* A learner is promoted only if it passes keel.mesh.etcd.cluster.learner_promotion.
* (L1) A learner that has not started after an hour is removed, and goes to the end of the queue.
* (L2) A learner that has started is never removed by this plan, however slow it is. If it has not
  responded for a day while another node is waiting, it is reported to the operator.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec import Struct, field

from keel.mesh.etcd.cluster import learner_promotion
from keel.mesh.etcd.cluster.bootstrap_plan import Candidate
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, unhealthy_voters
from keel.mesh.etcdstate import Queue, Queued, Wanted
from keel.mesh.etcdstate.learner_log import LearnerLog, PendingLearner, RetiredMember
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey

NEVER_STARTED = timedelta(hours=1)
SILENT = timedelta(hours=24)
NOTE_RESPONSE_EVERY = timedelta(minutes=10)  # Limits how often a pass rewrites the log.
VOTER_DOWN = "etcd cannot add a member while a voter is down"
NONE_RESPONDS = "no node in the queue responds"
ONE_AT_A_TIME = "etcd accepts only one learner at a time"


class ScaleView(Struct, frozen=True, kw_only=True):
    """etcd's members, and the nodes that are waiting to become learners.

    `line` is the queue, with the next node first. `held_back` says why a node in the queue cannot
    be added. Such a node does not block the nodes behind it.
    """

    members: tuple[ClusterMember, ...]
    line: tuple[Candidate, ...]
    log: LearnerLog
    held_back: Mapping[SigningKey, Waiting] = field(default_factory=dict)

    @property
    def learner(self) -> ClusterMember | None:
        return next((m for m in self.members if m.learner), None)


class AddLearner(Struct, frozen=True, kw_only=True):
    node: Candidate


class Promote(Struct, frozen=True, kw_only=True):
    member: ClusterMember


class RemoveLearner(Struct, frozen=True, kw_only=True):
    member: ClusterMember


Change = AddLearner | Promote | RemoveLearner | Waiting


def plan_change(view: ScaleView, now: datetime) -> Change | None:
    """Return the next change, or None if there is no learner and the queue is empty."""
    learner = view.learner
    if learner is None:
        return _plan_addition(view) if view.line else None
    if not learner.started:
        since = view.log.open.since if view.log.open else now
        if now - since >= NEVER_STARTED:
            return RemoveLearner(member=learner)
        what = addition_of(learner.name)
        why = not_started(learner.name)
        return Waiting(what=what, waiting_for=learner.name, why=why, since=since)
    verdict = learner_promotion.check(learner, view.members)
    return verdict if isinstance(verdict, Waiting) else Promote(member=learner)


def not_started(name: str) -> str:
    return f"etcd has not started on {name} yet"


def addition_of(name: str) -> str:
    """Return the `what` of a wait for this node to become a learner."""
    return f"the addition of {name} to etcd"


def _plan_addition(view: ScaleView) -> AddLearner | Waiting:
    able = (node for node in view.line if node.member.key not in view.held_back)
    chosen = next((node for node in able if node.answers), None)
    if chosen is None and view.held_back:
        return next(iter(view.held_back.values()))
    if chosen is None:
        return Waiting(
            what="the addition of a learner",
            waiting_for=", ".join(node.name for node in view.line),
            why=NONE_RESPONDS,
        )
    if down := unhealthy_voters(view.members):
        return Waiting(what=addition_of(chosen.name), waiting_for=down, why=VOTER_DOWN)
    return AddLearner(node=chosen)


def silent_learner(view: ScaleView, now: datetime) -> ClusterMember | None:
    """Return the learner if it has not responded for a day while another node is waiting (L2)."""
    learner = view.learner
    if learner is None or not learner.started or not view.line or learner.health:
        return None
    return learner if view.log.open and now - view.log.open.since >= SILENT else None


def in_order(ready: Iterable[Candidate], log: LearnerLog) -> tuple[Candidate, ...]:
    """Move the nodes that were removed from etcd to the end of the queue (L1)."""
    rank = {retired.key: number for number, retired in enumerate(log.former, 1)}
    return tuple(sorted(ready, key=lambda node: rank.get(node.member.key, 0)))


def queue_of(queue: Queue, reasons: Mapping[SigningKey, str], now: datetime) -> Queue:
    """Return the queue with a learner entry for each of `reasons`. Old entries keep their times."""
    since = {entry.subject: entry.since for entry in queue.entries if entry.what is Wanted.LEARNER}
    others = [entry for entry in queue.entries if entry.what is not Wanted.LEARNER]
    line = [
        Queued(what=Wanted.LEARNER, subject=key, since=since.get(key, now), why=why)
        for key, why in reasons.items()
    ]
    return replace(queue, entries=(*others, *line))


def update_log(log: LearnerLog, members: Sequence[ClusterMember], now: datetime) -> LearnerLog:
    """Update the log from etcd's list, and forget the old IDs of nodes that are voters again.

    The learner's `since` is the time at which the learner appeared in the list. Once the learner
    has started, `since` is the time of its last response.
    """
    voters = {m.key for m in members if not m.learner and m.started}
    former = tuple(m for m in log.former if m.key not in voters)
    learner = next((m for m in members if m.learner), None)
    if learner is None:
        return replace(log, open=None, former=former)
    pending = log.open
    if pending is None or pending.address != learner.address:
        pending = PendingLearner(address=learner.address, since=now, key=learner.key)
    # A time in the future, from a clock that ran ahead, must not extend the learner's hour.
    since = min(pending.since, now)
    responds = learner.started and learner.health is not None
    if responds and now - since >= NOTE_RESPONSE_EVERY:
        since = now
    return replace(log, open=replace(pending, since=since), former=former)


def retire(log: LearnerLog, key: SigningKey, member_id: EtcdMemberId) -> LearnerLog:
    """Log that a node loses its member ID, so that the data of that ID is never used again."""
    kept = tuple(entry for entry in log.former if entry.key != key)
    return replace(log, former=(*kept, RetiredMember(key=key, id=member_id)))


def former_id(log: LearnerLog, key: SigningKey) -> EtcdMemberId | None:
    return next((entry.id for entry in log.former if entry.key == key), None)
