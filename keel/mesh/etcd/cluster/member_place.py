"""A member's side of getting a place in the cluster: its position in the learner queue, and `keel
mesh etcd recover --replace` when its data is lost, corrupt or restored.

The request for a replacement is on disk before the signer acts on it: without it, no record makes a
member give up data that has served. The tend repeats it until the signer's record has come.
"""

from datetime import timedelta

from keel.errors import PeerError, Refused
from keel.mesh import etcdstate
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.cluster import add_learners, non_member
from keel.mesh.etcd.local import machine_check, status as local_status
from keel.mesh.etcdmsg import AskPlace, AskReplace, PlaceAnswer, ReplaceAnswer, savereceived
from keel.mesh.etcdstate import Queued, Stage, Wanted, files
from keel.mesh.etcdstate.signer import lost_refusal, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.node import clock_check, removed, self_record, store
from keel.mesh.node.store import Node
from keel.outcome import Done, Plan, Step, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.record_types import replace
from keel.spec.model import Spec
from keel.types import SigningKey
from keel.unit_names import ETCD_UNIT

PLACE = "place"
A_PLACE = "a place in the cluster"
REPLACE = "replace"
REPLACE_SECONDS = 90.0  # the signer probes every member, then removes and adds one
NEW_PLACE = "a new place in the cluster"

OWN_STEPS = (
    Step(action="set-data-aside", subject="/var/lib/keel-etcd/data", why="it is of the old place"),
    Step(action="start-etcd", subject=ETCD_UNIT, why="as a learner, promoted once in sync"),
)


def ask_position(state: State) -> StepResult:
    """The tend's step on a granted node outside the cluster: ask the signer why it waits."""
    host, node = state.host, state.node
    signer = signer_member(state)
    idle = state.cluster.stage is Stage.IDLE
    if not idle or state.intermediate is None or signer is None:
        enrol.forget_request(state, Wanted.LEARNER, node.key)
        return nothing("this node waits for no place")
    if signer.key == node.key:
        return nothing("the signer keeps the line")
    try:
        reply = rpc.call(host, node, signer, PLACE, AskPlace(), PlaceAnswer).body
    except PeerError as error:
        why = error.text
    else:
        if not reply.cluster:
            enrol.forget_request(State(host), Wanted.LEARNER, node.key)
            return nothing("there is no cluster yet")
        position = f"place {reply.place} of {reply.of} in the line: " if reply.place else ""
        why = f"{position}{reply.why}"
    _enqueue(host, Wanted.LEARNER, node.key, why)
    return waits(Waiting(what=A_PLACE, waiting_for=signer.display, why=why))


def queue_wait(host: Host, key: SigningKey, signer: str) -> Waiting | None:
    """The signer's last answer to ask_position, for status."""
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
    """Ask the signer for a new place and store its record; the tend then starts etcd."""
    with store.between_passes(host):  # a tend would repeat the request meanwhile
        removed.refuse_removed(host, node)
        if not self_record.is_capable(host, spec) and (unable := non_member.why_unable(host)):
            raise Refused("replace-not-capable", *unable)
        if (wait := machine_check.wait_before_start(host, node)) is machine_check.IS_COPY:
            raise Refused("replace-on-copy", wait.why, wait.remedy)  # it would evict the original
        add_learners.refuse_replacing(host, serves=local_status.serves(host))
        clock_check.refuse_wrong_clock(host)
        if host.dry_run or not savereceived.wants_replacement(host, node.key):
            answer = _ask_signer(host, node, dry_run=True)  # a refusal must leave no request behind
            host.begin(Plan(steps=(*answer.steps, *OWN_STEPS)))
            daily.before_change(host)
            _enqueue(host, Wanted.REPLACE, node.key, "asked for here")
        return _fetch_record(host, node)


def resume_replacement(state: State) -> StepResult:
    """The tend's step: continue a replacement that was requested here."""
    host, node = state.host, state.node
    request = etcdstate.entry_of(state.queue, Wanted.REPLACE, node.key)
    if request is None:
        return nothing("no new place was asked for")
    if local_status.serves(host):
        # the signer may still be acting on a command that was interrupted here
        if host.clock.now() < request.since + timedelta(seconds=REPLACE_SECONDS):
            return nothing("the signer may be giving this member a new place just now")
        enrol.forget_request(State(host), Wanted.REPLACE, node.key)
        return done("this member's etcd serves again; no new place is needed")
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
        why = answer.why or "its next pass goes on with it"
        return Waiting(what=NEW_PLACE, waiting_for=answer.waiting_for or "the signer", why=why)
    with store.locked(host):
        # catch up with the disk age that peers remember, or the guard would call this disk restored
        age = files.load_disk_age(host)
        remembered = max(self_record.disk_age_in(node, answer.newest_of_you), node.published_age)
        if remembered > age.counter:
            host.save(host.paths.etcd_cluster, files.load_cluster(host))  # missed beside a count
            files.save_disk_age(host, replace(age, counter=remembered))
        savereceived.store_record(host, node, answer.record)
        queue = files.load_queue(host)
        files.save_queue(host, etcdstate.dequeue(queue, Wanted.REPLACE, node.key))
    return Done(value="this member has a new place; its etcd starts there as a learner")


def _ask_signer(host: Host, node: Node, *, dry_run: bool) -> ReplaceAnswer:
    """Ask the signer, which may be this node; its refusals become this command's own."""
    state = State(host, node)
    if (lost := lost_refusal(state)) is not None:
        raise lost
    signer = signer_member(state)
    if signer is None:
        raise Refused(
            "replace-no-holder",
            "no signer of the etcd root is known here",
            "run `keel mesh sync`, then this again",
        )
    if signer.key == node.key:
        return add_learners.replace_member(host, node, signer, dry_run=dry_run)
    host.console.waiting(f"asking {signer.display} for {NEW_PLACE}")
    question = AskReplace(dry_run=dry_run)
    try:
        return rpc.call(
            host, node, signer, REPLACE, question, ReplaceAnswer, timeout_seconds=REPLACE_SECONDS
        ).body
    except PeerError as error:
        if error.reason.startswith("replace-"):
            raise Refused(error.reason, error.text, error.remedy()) from error
        raise
