"""This member's place in the cluster: where it stands in the line for one, and `keel mesh etcd
recover --replace`, by which one whose data is lost, corrupt or of an old disk gets a new one.

The signer's side is keel.mesh.etcdcluster.scale's.

Rules:
(R1) The wish is on disk before the signer is asked; without it no record makes a member give up
     data that served.
(R2) The signer is asked again until its record was taken: by the same command, or by the tend.
(R3) Data is moved aside, never deleted, after etcd was stopped and before it starts anew.
(R4) The new place begins at least where the peers saw this disk live last, so that it is not taken
     for a restored one again.
(R5) A member that serves again needs no new place, and ends the wish, but not while the signer may
     still be at it for a command that was cut off: once the old place is gone, only the wish makes
     this member give up its data.
"""

from __future__ import annotations

from datetime import timedelta

from msgspec.structs import replace

from keel.errors import PeerError, Refused
from keel.mesh import etcdstate
from keel.mesh.channel import rpc
from keel.mesh.etcdbackup import daily
from keel.mesh.etcdca import enrol
from keel.mesh.etcdcluster import scale
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdmsg import AskPlace, AskReplace, PlaceAnswer, ReplaceAnswer, savereceived
from keel.mesh.etcdstate import Queued, Stage, Wanted, files
from keel.mesh.etcdstate.signer import lost_refusal, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.node import selfrecord, store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node
from keel.outcome import Done, Plan, Step, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import Capability, SigningKey
from keel.unitnames import ETCD_UNIT

PLACE = "place"
A_PLACE = "a place in the cluster"
REPLACE = "replace"
NAME = "replacement"
REPLACE_SECONDS = 90.0
"""The signer asks everybody, removes, adds and reads the list after each."""
WHAT = "a new place in the cluster"

OWN_STEPS = (
    Step(action="set-data-aside", subject="/var/lib/keel-etcd/data", why="it is of the old place"),
    Step(action="start-etcd", subject=ETCD_UNIT, why="as a learner, promoted once in sync"),
)


def ask_position(state: State) -> StepResult:
    """Ask the signer for the place in the line while this node has its grant and is in no
    cluster."""
    host, node = state.host, state.node
    member = signer_member(state)
    idle = state.cluster.stage is Stage.IDLE
    if not idle or state.intermediate is None or member is None:
        enrol.forget_request(state, Wanted.LEARNER, node.key)
        return nothing(PLACE, "this node waits for no place")
    if member.key == node.key:
        return nothing(PLACE, "the signer keeps the line")
    try:
        said = rpc.call(host, node, member, PLACE, AskPlace(), PlaceAnswer).body
    except PeerError as error:
        why = error.text
    else:
        if not said.cluster:
            enrol.forget_request(State(host), Wanted.LEARNER, node.key)
            return nothing(PLACE, "there is no cluster yet")
        line = f"place {said.place} of {said.of} in the line: " if said.place else ""
        why = f"{line}{said.why}"
    _wish(host, Wanted.LEARNER, node.key, why)
    return waits(PLACE, Waiting(what=A_PLACE, waiting_for=member.display, why=why))


def own_wait(host: Host, key: SigningKey, signer: str) -> Waiting | None:
    """What this node was told last of its place in the line, for status."""
    entry = etcdstate.entry_of(files.load_queue(host), Wanted.LEARNER, key)
    if entry is None:
        return None
    return Waiting(what=A_PLACE, waiting_for=signer, why=entry.why, since=entry.since)


def _wish(host: Host, what: Wanted, key: SigningKey, why: str) -> None:
    with store.locked(host, "the mesh"):
        before = files.load_queue(host)
        wish = Queued(what=what, subject=key, since=host.clock.now(), why=why)
        queue = etcdstate.enqueue(before, wish)
        if queue != before:
            files.save_queue(host, queue)


def recover(host: Host, spec: Spec, node: Node) -> Done[str] | Waiting:
    """Ask for the new place and take it; the tend starts etcd there. Waiting when the signer has to
    wait for something: the wish is kept, and the tend goes on. Already asked for is fine."""
    with store.between_passes(host):  # which would do the same at once
        _check(host, spec, node)
        if host.dry_run or not savereceived.wants_replacement(host, node.key):
            answer = _ask(host, node, dry_run=True)  # what is refused shall leave no wish behind
            host.begin(Plan(steps=(*answer.steps, *OWN_STEPS)))
            daily.before_change(host)
            _wish(host, Wanted.REPLACE, node.key, "asked for here")
        return _go_on(host, node)


def go_on_replacing(state: State) -> StepResult:
    """Go on with a replacement that was asked for here, if there is one."""
    host, node = state.host, state.node
    wish = etcdstate.entry_of(state.queue, Wanted.REPLACE, node.key)
    if wish is None:
        return nothing(NAME, "no new place was asked for")
    if localstatus.serves(host):
        if host.clock.now() < wish.since + timedelta(seconds=REPLACE_SECONDS):  # R5
            return nothing(NAME, "the signer may be giving this member a new place just now")
        enrol.forget_request(State(host), Wanted.REPLACE, node.key)
        return done(NAME, "this member's etcd serves again; no new place is needed")
    try:
        came_to = _go_on(host, node)
    except PeerError as error:
        member = signer_member(State(host, node))
        name = member.display if member else "the signer"
        return waits(NAME, Waiting(what=WHAT, waiting_for=name, why=error.text))
    if isinstance(came_to, Waiting):
        return waits(NAME, came_to, is_open=True)
    return done(NAME, came_to.value, is_open=True)


def _check(host: Host, spec: Spec, node: Node) -> None:
    """What this node knows by itself."""
    refuse_removed(host, node)
    if selfrecord.own_capability(host, spec) is not Capability.ETCD:
        raise Refused(
            "replace-not-capable",
            "this node can't run etcd",
            "install keel-overlay-etcd and set installation.mode: cloud_advanced in the spec",
        )
    scale.refuse_replacing(host, serves=localstatus.serves(host))
    refuse_wrong_clock(host)


def _go_on(host: Host, node: Node) -> Done[str] | Waiting:
    answer = _ask(host, node, dry_run=False)
    if answer.record is None:
        return Waiting(
            what=WHAT,
            waiting_for=answer.waiting_for or "the signer",
            why=answer.why or "its next pass goes on with it",
        )
    with store.locked(host, "the mesh"):
        _outlive(host, node, selfrecord.lived_by(node, answer.newest_of_you))
        savereceived.store_record(host, node, answer.record)
        queue = files.load_queue(host)
        files.save_queue(host, etcdstate.dequeue(queue, Wanted.REPLACE, node.key))
    return Done(value="this member has a new place; its etcd starts there as a learner")


def _ask(host: Host, node: Node, *, dry_run: bool) -> ReplaceAnswer:
    """The signer's answer; its refusals are this command's own."""
    lost = lost_refusal(State(host, node))
    if lost is not None:
        raise lost
    member = signer_member(State(host, node))
    if member is None:
        raise Refused(
            "replace-no-holder",
            "no signer of the etcd root is known here",
            "run `keel mesh sync`, then this again",
        )
    if member.key == node.key:
        return scale.replace_member(host, node, member, dry_run=dry_run)
    host.console.waiting(f"asking {member.display} for {WHAT}")
    question = AskReplace(dry_run=dry_run)
    try:
        return rpc.call(
            host, node, member, REPLACE, question, ReplaceAnswer, timeout_seconds=REPLACE_SECONDS
        ).body
    except PeerError as error:
        if error.reason.startswith("replace-"):
            raise Refused(error.reason, error.text, error.remedy()) from error
        raise


def _outlive(host: Host, node: Node, known: int) -> None:
    """R4."""
    me = node.view.by_key(node.key)
    lived = files.load_lived(host)
    highest = max(lived.counter, known, me.lived if me else 0)
    if highest > lived.counter:
        files.save_lived(host, replace(lived, counter=highest))
