"""Describes what etcd does next, after `keel mesh create` or `keel mesh join`.

Each sentence is chosen from this node's state. If none of them is known to be true, the operator
gets only the notes of the steps that wait or have failed.
"""

from collections.abc import Sequence

from msgspec import Struct

from keel.mesh.etcd.cluster.add_learners import NEXT_TEND
from keel.mesh.etcd.cluster.learner_plan import NONE_RESPONDS, ONE_AT_A_TIME, not_started
from keel.mesh.etcd.cluster.member_list import NEXT_ATTEMPT
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd, status as local_status
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdstate import RecordState, Stage, signer
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership.members import join_names
from keel.mesh.node.store import Node
from keel.mesh.node.tend_steps import ETCD, RECOVERY
from keel.ports import Host
from keel.results.errors import KeelError
from keel.results.outcome import Result, StepResult, Waiting
from keel.values.record_types import replace

STARTS_WITH_THIRD = "etcd starts when the mesh has three members that can run etcd."
WAITS_FOR_ETCD = "This node is waiting to be added to the etcd cluster."
JOINS_SOON = "keel adds this node to the etcd cluster in the background."
CATCHES_UP = "etcd is copying the cluster's data to this node, which then becomes a voter."
NO_ETCD = "This node runs no etcd, and does not vote."
_NORMAL_QUEUE = (NEXT_TEND, ONE_AT_A_TIME, NONE_RESPONDS)
"""The signer's reasons that every join can meet. They come from the signer's last pass, which may
have run before this node could respond."""


class JoinOutcome(Struct, frozen=True, kw_only=True):
    """The result of the tend that ends a join (keel.mesh.etcd_hooks.finish_join)."""

    errors: tuple[str, ...] = ()
    unfinished: tuple[StepResult, ...] = ()  # the steps that wait or have failed
    busy: str = ""  # a note, if another tend was running and this join therefore ran none

    @property
    def notes(self) -> tuple[str, ...]:
        notes = (*self.errors, *(step.text for step in self.unfinished))
        return (*notes, self.busy) if self.busy else notes


class EtcdNews(Struct, frozen=True):
    """A sentence for standard output, and notes for standard error. Both may be empty."""

    sentence: str = ""
    notes: tuple[str, ...] = ()


def has_too_few_members(node: Node) -> bool:
    """Return whether fewer members can run etcd than a bootstrap needs."""
    return sum(member.capable for member in node.view.members) < BOOTSTRAP_SIZE


def after_join(host: Host, answer: EtcdPart, outcome: JoinOutcome) -> EtcdNews:
    """Describe etcd on a node that has just joined. `answer` is the inviter's."""
    failed = any(step.result is Result.FAILED for step in outcome.unfinished)
    if outcome.errors or failed:
        return EtcdNews(notes=outcome.notes)
    try:
        state = State(host)
        # The timer fetches the recovery files within minutes, and the status warns if it cannot.
        steps = tuple(step for step in outcome.unfinished if step.name != RECOVERY.name)
        outcome = replace(outcome, unfinished=steps)
        if state.cluster.stage is Stage.IDLE:
            return _before_start(state, answer, outcome)
        return _after_start(state, outcome)
    except KeelError as error:  # this must not make a successful join fail
        return EtcdNews(notes=(*outcome.notes, error.summary()))


def _before_start(state: State, answer: EtcdPart, outcome: JoinOutcome) -> EtcdNews:
    """Describe a node that has no cluster record yet."""
    notes = outcome.notes
    current_signer = signer.signer_member(state)
    if current_signer is None:
        if answer.state is EtcdHint.NONE and signer.lost(state) is None:
            return EtcdNews(
                "This mesh has no etcd cluster.\n"
                "When three members can run etcd, run `keel mesh etcd form` to start one."
            )
        return EtcdNews(notes=notes)
    the_signer = f"the signer ({current_signer.display})"
    if state.intermediate is None:
        sentence = f"etcd needs a certificate from {the_signer}. keel requests it automatically."
        return EtcdNews(sentence, notes)
    obstacles = tuple(note for note in notes if not _is_normal_wait(note, state.node))
    # The cluster may have started since the inviter answered.
    if answer.state is EtcdHint.RUNNING or obstacles != notes:
        return EtcdNews(WAITS_FOR_ETCD if obstacles else JOINS_SOON, obstacles)
    # Only the signer knows whether there is a cluster. The join or the tend has its answer.
    signer_was_asked = answer.grant is not None or not outcome.busy
    if outcome.unfinished or not signer_was_asked:
        return EtcdNews(notes=notes)
    if has_too_few_members(state.node):
        return EtcdNews(STARTS_WITH_THIRD)
    reason = (answer.note,) if answer.grant is not None and answer.note else ()
    return EtcdNews(f"etcd starts when {the_signer} and two more members are ready.", reason)


def _is_normal_wait(note: str, node: Node) -> bool:
    is_retried = f"waiting for {NEXT_ATTEMPT}:" in note
    return is_retried or note.endswith((*_NORMAL_QUEUE, not_started(node.name)))


def _after_start(state: State, outcome: JoinOutcome) -> EtcdNews:
    """Describe a node that has a cluster record."""
    waiting = _own_etcd_waits(state, outcome)
    other_notes = tuple(step.text for step in outcome.unfinished if step.name != ETCD.name)
    if state.cluster.stage is Stage.FORMED and not waiting:
        return EtcdNews("etcd is running on this node.", other_notes)
    record = save_received.current_record(state)
    is_bootstrap = record is not None and record.state is RecordState.NEW
    awaits_election = all(wait.what == local_plan.A_LEADER for wait in waiting)
    if waiting and all(wait.what == local_plan.A_VOTE for wait in waiting):
        return EtcdNews(CATCHES_UP, other_notes)
    if record is None or not (is_bootstrap and awaits_election):
        return EtcdNews(notes=outcome.notes)
    members = [member for member in state.node.view.members if member.address in record.members]
    names = join_names(member.display for member in members)
    return EtcdNews(f"etcd is starting on {names}; this takes about ten seconds.", other_notes)


def _own_etcd_waits(state: State, outcome: JoinOutcome) -> Sequence[Waiting]:
    """Return what this node's own etcd is waiting for."""
    if outcome.busy:
        return local_etcd.plan(state, local_status.ask_local(state.host)).waiting
    own = (step for step in outcome.unfinished if step.name == ETCD.name)
    return [wait for step in own for wait in step.waiting]
