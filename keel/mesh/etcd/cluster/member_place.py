"""A node's requests to the signer about its membership in etcd.

A node outside the cluster asks for its position in the learner queue. A member whose data is lost,
corrupt or restored asks for a replacement (`keel mesh etcd recover`).

Invariants:
* The request for a replacement is on disk before the signer acts on it. Without that request, no
  record except that of a reset makes a member move aside data that has served.
* The request is saved only after the signer has accepted a dry run, so a refusal of the command
  leaves no request behind.
* The tend repeats the request until the signer's record is stored, or etcd is serving again.
* (M1) A replacement always ends in the signer's cluster. A member may be in another cluster if the
  members that a reset declared dead have gone on without learning of that reset.
"""

from datetime import timedelta

from keel.mesh import etcdstate
from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.cluster import add_learners, non_member, replacement_checks
from keel.mesh.etcd.local import disk_counter, status as local_status
from keel.mesh.etcdmsg import AskPlace, AskReplace, PlaceAnswer, ReplaceAnswer, save_received
from keel.mesh.etcdstate import Queued, Stage, Wanted, files
from keel.mesh.etcdstate.signer import lost_refusal, revive_or_replace, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.node import clock_check, data_disk, removed, self_record, store
from keel.mesh.node.store import Node
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PeerError, Refused, after_change
from keel.results.outcome import Done, Plan, Step, StepResult, Waiting, done, nothing, waits
from keel.results.remedy import Remedy, run
from keel.spec.model import Spec
from keel.values.types import SigningKey

PLACE = "place"
A_PLACE = "this node's admission to etcd"
REPLACE = "replace"
REPLACE_SECONDS = 90.0  # The signer probes every member, then removes and adds one.
NEW_PLACE = "the replacement of this member"

OWN_STEPS = (
    Step(
        action="set-data-aside",
        subject="/var/lib/keel-etcd/data",
        why="move any old data in /var/lib/keel-etcd/data aside",
    ),
    Step(
        action="start-etcd",
        subject=ETCD_UNIT,
        why="start etcd as a learner, which becomes a voter once it has caught up",
    ),
)


def ask_position(state: State) -> StepResult:
    """Ask the signer why this node is not in the cluster yet. A step of the tend."""
    host, node = state.host, state.node
    signer = signer_member(state)
    idle = state.cluster.stage is Stage.IDLE
    if not idle or state.intermediate is None or signer is None:
        enrol.forget_request(state, Wanted.LEARNER, node.key)
        return nothing("this node is not in the queue of learners")
    if signer.key == node.key:
        if state.bootstrap_log.formed is None:  # The entry is from before this node took over.
            enrol.forget_request(state, Wanted.LEARNER, node.key)
        return nothing("this node is the signer, and manages the queue of learners")
    try:
        reply = rpc.call(host, node, signer, PLACE, AskPlace(), PlaceAnswer).body
    except PeerError as error:
        why = error.text
    else:
        if not reply.cluster:
            enrol.forget_request(State(host), Wanted.LEARNER, node.key)
            return nothing(add_learners.NO_CLUSTER)
        why = reply.why
        if reply.place:
            why = f"this node is number {reply.place} of {reply.of} in the queue, and {why}"
    _enqueue(host, Wanted.LEARNER, node.key, why)
    return waits(Waiting(what=A_PLACE, waiting_for=signer.display, why=why))


def queue_wait(host: Host, key: SigningKey, signer: str) -> Waiting | None:
    """Return the signer's last response to `ask_position`, for the status."""
    entry = etcdstate.entry_of(files.load_queue(host), Wanted.LEARNER, key)
    if entry is None:
        return None
    return Waiting(what=A_PLACE, waiting_for=signer, why=entry.why, since=entry.since)


def _enqueue(host: Host, what: Wanted, key: SigningKey, why: str) -> None:
    with store.locked(host):
        before = files.load_queue(host)
        request = Queued(what=what, subject=key, since=host.clock.now(), why=why)
        queue = etcdstate.enqueue(before, request)
        if queue != before:
            files.save_queue(host, queue)


def recover(host: Host, spec: Spec, node: Node) -> Done[str] | Waiting:
    """Request a replacement, and store the signer's record. The tend then starts etcd."""
    with store.between_passes(host):  # A concurrent tend would repeat the request.
        removed.refuse_removed(host, node)
        data_disk.require_usable(host)
        if not self_record.is_capable(host, spec) and (unable := non_member.why_unable(host)):
            raise Refused("replace-not-capable", *unable)
        replacement_checks.refuse_replacing(host, serves=local_status.serves(host, patiently=True))
        clock_check.refuse_wrong_clock(host)
        if host.dry_run or not save_received.wants_replacement(host, node.key):
            # A refusal must leave no request behind.
            answer = _ask_signer(host, node, dry_run=True)
            host.begin(Plan(steps=(*answer.steps, *OWN_STEPS)))
            daily.before_change(host)
            _enqueue(host, Wanted.REPLACE, node.key, "the operator requested the replacement")
        return _fetch_record(host, node)


def resume_replacement(state: State) -> StepResult:
    """Continue a replacement that the operator requested on this node. A step of the tend."""
    host, node = state.host, state.node
    request = etcdstate.entry_of(state.queue, Wanted.REPLACE, node.key)
    if request is None:
        return nothing("no replacement was requested")
    if local_status.serves(host, patiently=True):
        # The signer may still be acting on a command that was interrupted on this node.
        if host.clock.now() < request.since + timedelta(seconds=REPLACE_SECONDS):
            return nothing("the signer may still be replacing this member")
        enrol.forget_request(State(host), Wanted.REPLACE, node.key)
        return done("canceled the replacement because this member's etcd is serving again")
    if not state.roots:  # The signer would sign a record in every pass, which nothing can verify.
        why = "this node has no root certificate yet"
        return waits(Waiting(what=NEW_PLACE, waiting_for="the signer", why=why))
    try:
        outcome = _fetch_record(host, node)
    except PeerError as error:
        signer = signer_member(State(host, node))
        name = signer.display if signer else "the signer"
        return waits(Waiting(what=NEW_PLACE, waiting_for=name, why=error.text))
    if isinstance(outcome, Waiting):
        return waits(outcome, is_open=True)
    return done(outcome.value, is_open=True)


def _fetch_record(host: Host, node: Node) -> Done[str] | Waiting:
    answer = _ask_signer(host, node, dry_run=False)
    if answer.record is None:
        why = answer.why or "the signer has not sent the list of etcd members yet"
        return Waiting(what=NEW_PLACE, waiting_for=answer.waiting_for or "the signer", why=why)
    with after_change(), store.locked(host):  # The signer has changed etcd's member list.
        disk_counter.jump_ahead(host, node)
        _leave_other_cluster(State(host, node), answer.record)
        save_received.store_record(host, node, answer.record)
        queue = files.load_queue(host)
        files.save_queue(host, etcdstate.dequeue(queue, Wanted.REPLACE, node.key))
    return Done(value="the signer added this member to etcd again as a learner")


def _leave_other_cluster(state: State, raw: bytes) -> None:
    """Abandon this node's cluster if the signer's record is of another cluster (M1)."""
    host, cluster = state.host, state.cluster
    if cluster.formation in (None, save_received.parse_record(raw).formation):
        return
    abandoned = save_received.without_cluster(cluster)
    save_received.verify(state, abandoned, raw)
    host.overlay.stop()
    host.save(host.paths.etcd_cluster, abandoned)


def _ask_signer(host: Host, node: Node, *, dry_run: bool) -> ReplaceAnswer:
    """Send the request to the signer, which may be this node. Raise its refusals as Refused."""
    state = State(host, node)
    if (lost := lost_refusal(state)) is not None:
        raise lost
    signer = signer_member(state)
    if signer is None:
        raise Refused(
            "replace-no-holder",
            "cannot replace this member: this node does not know which member is the signer",
            Remedy.of(run("keel mesh sync"), run("keel mesh etcd recover", "again")),
        )
    if signer.key == node.key:
        return add_learners.replace_member(host, node, signer, dry_run=dry_run)
    host.console.waiting(f"Asking the signer {signer.display} to replace this member")
    question = AskReplace(dry_run=dry_run)
    try:
        return rpc.call(
            host, node, signer, REPLACE, question, ReplaceAnswer, timeout_seconds=REPLACE_SECONDS
        ).body
    except PeerError as error:
        if error.reason.startswith(rule_names.ANY_REPLACE):
            raise Refused(error.reason, error.text, error.remedy()) from error
        if not broadcast.answered({signer: error}):
            error.advice = revive_or_replace(node.view, signer)
        raise
