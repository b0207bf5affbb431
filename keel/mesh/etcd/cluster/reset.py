"""`keel mesh etcd reset`: creates a new cluster from one survivor after the quorum is lost.

The checks before a reset are in keel.mesh.etcd.cluster.reset_checks. The parts of the signer and of
the other members are in keel.mesh.etcd.cluster.reset_record.

Invariants:
* The old data is only read, and later moved aside. It is never deleted.
* The new cluster has a new ID, so a returning member of the old cluster cannot join with its old
  data.
* (Z1) The order is: stop etcd, save a snapshot, prepare the new data, get the signer's record, save
  reset.json, swap the data. A reset that is interrupted before reset.json is saved has to be run
  again. After that, the command or the tend completes the reset.
* A reset that a later reset has superseded is never completed.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from keel.mesh import etcdstate
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import salvage
from keel.mesh.etcd.backup.salvage import REVISION_BUMP
from keel.mesh.etcd.backup.snapshots import SnapshotNote
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.cluster import member_list, non_member, reset_checks, reset_record
from keel.mesh.etcd.local import (
    data_identity,
    disk_counter,
    fence,
    service as local_etcd,
    status as local_status,
)
from keel.mesh.etcd_errors import Cause, cause_of
from keel.mesh.etcd_ids import cluster_token
from keel.mesh.etcdmsg import Ask, ClusterRecord, save_received, verify_grants
from keel.mesh.etcdmsg.cluster_messages import LOG, AskReset, LogAnswer, ResetAnswer
from keel.mesh.etcdmsg.save_received import without_cluster
from keel.mesh.etcdstate import Reset, Stage, files
from keel.mesh.etcdstate.remedies import BEFORE_A_RESET, PATRONI_STEPS
from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find
from keel.mesh.membership.records import RESET
from keel.mesh.node import clock_check, removed, store
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Deadline, Host
from keel.ports.local_etcd import DataState
from keel.results import rule_names
from keel.results.errors import (
    DeadlinePassed,
    EtcdError,
    KeelError,
    PeerError,
    Refused,
    StateCorrupt,
    after_change,
)
from keel.results.outcome import Plan, StepResult, done
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, FormationId

ASK_SECONDS = 60.0  # The signer probes every member first.
LOG_SECONDS = 300.0  # A survivor reads all of its data.
SERVE_SECONDS = 120.0

PrepareSigner = Callable[[Host, Node], None]
"""Runs after the checks and before etcd stops, so that a new signer can catch up."""

SAVE = Plan.of(
    (True, "stop-etcd", ETCD_UNIT, "stop etcd on this node"),
    (True, "take-snapshot", "/var/lib/keel/snapshots", "save this member's data as a snapshot"),
)
SWITCH = Plan.of(
    (
        True,
        "set-data-aside",
        "/var/lib/keel-etcd/data",
        "move the old data aside, and install the data of the new cluster. That data may lack the"
        f" newest writes. {BEFORE_A_RESET}",
    ),
    (True, "start-etcd", ETCD_UNIT, "start etcd as the only member of the new cluster"),
)
"""The steps that remain after the signer has signed."""


class Survey(Struct, frozen=True, kw_only=True):
    """Each member's state and log, and the plan of the reset or its refusal."""

    states: Mapping[Member, str] = {}
    logs: Mapping[Member, LogAnswer | None] = {}  # Only of members that respond. None: no data.
    plan: Plan = Plan()
    refusal: Refused | None = None


def survey(
    host: Host,
    node: Node,
    dead: Sequence[str],
    again: reset_checks.Again | None = None,
    assumed: State | None = None,
) -> Survey:
    """Compare the members' logs, and plan the reset. Nothing is changed.

    `assumed` has a signing record that the caller will put in force before the reset.
    """
    removed.refuse_removed(host, node)
    if _in_progress(host, node) is not None:
        return Survey(plan=SWITCH)
    commit_confirm.refuse_pending(host)  # This node could not accept the new cluster record.
    record = save_received.current_record(State(host))
    if record is None and not has_log(host):
        raise _no_cluster(host)
    gone = {find(node.view, name) for name in dead}
    again = again or (lambda also: reset_checks.command((*gone, *also)))
    me = next(m for m in node.view.members if m.key == node.key)
    if record is None:
        raise reset_checks.without_record(me, again)
    host.console.waiting("Checking which members respond")
    replies = health_probe.ask(host, node, health_probe.capable_others(node))
    state = assumed or State(host, node)
    answers = health_probe.answers_in(state, replies)
    leaders = member_list.with_leader(host, node, answers)
    listed = _possible_voters(host, node, record, answers)
    logs = {} if leaders else _read_logs(host, node, me, [m for m in listed if m in answers])
    answering = (me, *answers)
    states = {m: "dead" if m in gone else "answers" if m in answering else "silent" for m in listed}
    try:
        reset_record.refuse_living(leaders)
        reset_checks.refuse_blocked(node, [m for m in listed if m not in gone], again)
        reset_checks.refuse_unwilling(listed, replies, again)
        reset_checks.refuse_answers(me, listed, gone, answers, logs, again)
        with_data = {m: log for m, log in logs.items() if log is not None}
        is_replaced = reset_record.is_replaced(state)
        unfence = reset_checks.without_witnesses(node, fence.witnesses(host), gone)
        reset_checks.refuse_logs(
            me, with_data, again, has_log=has_log(host), is_replaced=is_replaced, unfence=unfence
        )
        if has_log(host):
            salvage.refuse_without_room(host, again(()))
        reset_checks.refuse_without_signer(state, answers, gone)
    except Refused as refusal:
        return Survey(states=states, logs=logs, refusal=refusal)
    sign = (True, "sign-record", "the signer", "have the signer replace the old cluster")
    add = (
        (m != me, "add-learner", m.display, f"add {m.display} as a learner later, if it responds")
        for m in listed
    )
    return Survey(states=states, logs=logs, plan=Plan.of(SAVE, sign, SWITCH, *add))


def _possible_voters(
    host: Host, node: Node, record: ClusterRecord, answers: health_probe.Answers
) -> list[Member]:
    """Return the members in the record, or all that can run etcd if the record is outdated.

    An outdated record lacks the members that joined later, which may have the newest log.
    """
    served = (answer for answer in answers.values() if answer.stage is Stage.FORMED)
    has_newer = any(answer.epoch > record.epoch for answer in served)
    is_outdated = has_newer or disk_counter.is_restored(host, node)
    return [
        member
        for member in node.view.members
        if member.address in record.members
        or member.key == node.key
        or (is_outdated and member.capable)
    ]


def _no_cluster(host: Host) -> Refused:
    summary, remedy = non_member.why_outside(host) or (
        "this node has no record of an etcd cluster",
        "run this command on another member of the cluster. `keel mesh etcd status` lists the"
        " members",
    )
    return Refused("reset-no-cluster", summary, remedy)


def reset(
    host: Host, node: Node, dead: Sequence[str], prepare_signer: PrepareSigner | None = None
) -> Reset:
    """Reset the cluster, and wait until this node's etcd serves as its only member."""
    with store.between_passes(host):
        begun = _in_progress(host, node)
        if begun is None:
            begun = _begin(host, node, dead, prepare_signer)
        else:
            host.begin()
            host.console.say("Continuing the interrupted reset.")
        _swap_data(host, begun)
        deadline = Deadline.after(host.clock, SERVE_SECONDS)
        while not _serves(host):
            waiting = local_etcd.reconcile(host, node).waiting
            if deadline.passed(host.clock):
                awaited = f"{waiting[0].waiting_for} ({waiting[0].why})" if waiting else "a leader"
                raise DeadlinePassed("the start of the new cluster", awaited)
            host.console.waiting("Starting etcd as the only member of the new cluster")
            host.clock.sleep(0.5)
        _finish(host, begun)
    return begun


def resume(state: State) -> StepResult:
    """Complete this node's interrupted reset, or follow another's. A step of the tend."""
    host = state.host
    begun = _in_progress(host, state.node)
    if begun is None:
        paths = host.paths
        # These are left over from a reset that was never signed, or that was superseded.
        for leftover in (paths.etcd_next_data, paths.etcd_reset, paths.etcd_reset_copy):
            host.files.remove(leftover)
        if reset_record.has_ended(state):
            with store.locked(host):
                disk_counter.jump_ahead(host, state.node)
        return reset_record.follow(state)
    _swap_data(host, begun)
    if not _serves(host):
        return done("installed the data of the new cluster", is_open=True)
    _finish(host, begun)
    return done("completed the reset of the cluster")


def save_only(host: Host) -> tuple[Path, SnapshotNote]:
    """Save everything in this member's log as a snapshot. Restart etcd if it was running."""
    if local_status.sees_leader(host, patiently=True):
        raise Refused(
            rule_names.RESET_HAS_LEADER,
            "--only-snapshot is for a cluster without a leader, but etcd has a leader",
            "run `keel mesh etcd backup now` to take a snapshot of the running cluster",
        )
    is_idle = files.load_cluster(host).stage is Stage.IDLE
    if is_idle and host.overlay.data_state() is DataState.ABSENT:
        raise _no_cluster(host)
    host.begin(SAVE)
    with store.between_passes(host):
        was_active = _stop(host)
        try:
            return salvage.salvage(host)
        finally:
            if was_active:
                host.units.start(ETCD_UNIT, block=False)


def load_begun(host: Host, path: Path) -> Reset | None:
    """Read reset.json or its spare copy. Raise StateCorrupt unless a root signed its record."""
    begun = host.load(Reset, path)
    if begun is not None:
        try:
            verify_grants.read_record(begun.record, files.load_roots(host))
        except Refused as error:
            if not save_received.is_of_old_root(begun.record, files.load_roots(host)):
                raise StateCorrupt(path, error.summary()) from error
    return begun


def inspect_own_data(host: Host) -> LogAnswer:
    """Describe this member's log to another survivor. Data replaced by hand does not count."""
    if why := _why_foreign(host):
        raise Refused(rule_names.RESET_NO_DATA, why, data_identity.REPLACED)
    log = salvage.inspect_data(host)
    # No voter has the ID 0. So the log of a restored disk is compared, but counts for no voter.
    has_old_state = etcdstate.is_behind(files.load_cluster(host), files.load_marker(host))
    is_restored = has_old_state or disk_counter.is_restored(host, store.require(host))
    return replace(log, member=0) if is_restored else log


def has_log(host: Host) -> bool:
    return host.overlay.data_state() is DataState.PRESENT


def _why_foreign(host: Host) -> str | None:
    return data_identity.why_foreign(host.overlay.data_identity(), files.load_cluster(host))


def is_in_progress(host: Host, node: Node) -> bool:
    return _in_progress(host, node) is not None


def _in_progress(host: Host, node: Node) -> Reset | None:
    """Return the reset that was signed for this member, unless it is finished or superseded."""
    begun = load_begun(host, host.paths.etcd_reset)
    newest = reset_record.newest(State(host, node)) if begun else None
    if begun and newest:
        record = save_received.parse_record(begun.record)
        if newest.formation != record.formation and newest.epoch > record.epoch:
            return None
    return begun


def _swap_data(host: Host, signed: Reset) -> None:
    """Move the old data aside, and the new data into place. Safe to repeat.

    The start guard refuses every start in between, because the marker and cluster.json disagree.
    """
    record = save_received.parse_record(signed.record)
    with store.locked(host):
        cluster = files.load_cluster(host)
        if cluster.formation == record.formation:
            return
        new_cluster = save_received.apply_record(without_cluster(cluster), signed.record)
        if not etcdstate.matches(files.load_marker(host), new_cluster):
            host.units.stop(ETCD_UNIT)
            host.overlay.set_data_aside(host.clock.now().strftime("%Y%m%dT%H%M%SZ"))
            host.save(host.paths.etcd_marker, etcdstate.marker_for(new_cluster))
        if host.files.exists(host.paths.etcd_next_data):
            host.files.rename(host.paths.etcd_next_data, host.paths.etcd_data)
        disk_counter.jump_ahead(host, store.require(host))
        host.files.write(host.paths.etcd_record, signed.record)
        host.save(host.paths.etcd_cluster, new_cluster)


def _begin(
    host: Host, node: Node, dead: Sequence[str], prepare_signer: PrepareSigner | None
) -> Reset:
    """Prepare the new cluster's data next to the old data, and get the signer's record (Z1)."""
    clock_check.refuse_wrong_clock(host)
    if (refusal := survey(host, node, dead).refusal) is not None:
        raise refusal
    host.begin()
    host.console.say(f"The new cluster may lack the newest writes. {PATRONI_STEPS} now.")
    if prepare_signer is not None:
        prepare_signer(host, node)
    was_active = _stop(host)
    try:
        file, note = salvage.salvage(host)
        host.console.say(f"Saved this member's data in {file}.")
        formation = FormationId(host.random.bytes(8).hex())
        salvage.make_data(host, file, node.address, cluster_token(node.mesh, formation))
        raw = _ask_signer(host, node, formation)
        with store.locked(host):
            save_received.verify(State(host, node), without_cluster(files.load_cluster(host)), raw)
            begun = Reset(record=raw, revision=note.revision + REVISION_BUMP, keys=note.keys)
            host.files.make_dir(host.paths.copies)
            host.save(host.paths.etcd_reset_copy, begun)
            host.save(host.paths.etcd_reset, begun)
    except KeelError:
        if was_active:
            host.units.start(ETCD_UNIT, block=False)
        host.files.remove(host.paths.etcd_next_data)
        raise
    return begun


def _stop(host: Host) -> bool:
    """Stop etcd. Return False if its unit was already inactive."""
    was_active = host.units.state(ETCD_UNIT).active != "inactive"
    host.console.waiting("Stopping etcd")
    host.units.stop(ETCD_UNIT)
    return was_active


def _ask_signer(host: Host, node: Node, formation: FormationId) -> bytes:
    signer = signer_member(State(host, node))
    assert signer is not None  # noqa: S101  # The survey has checked this.
    if signer.key == node.key:
        return reset_record.grant(host, node, signer, formation)
    host.console.waiting(f"Asking the signer {signer.display} to sign the new cluster")
    request = AskReset(formation=formation)
    reply = rpc.call(host, node, signer, RESET, request, ResetAnswer, timeout_seconds=ASK_SECONDS)
    return reply.body.record


def _serves(host: Host) -> bool:
    return files.load_cluster(host).stage is Stage.FORMED and local_status.serves(host)


@after_change()
def _finish(host: Host, begun: Reset) -> None:
    """Check that the new cluster began with every key, unless etcd has compacted that revision."""
    count = begun.keys
    if count is not None:
        try:
            count = host.etcd_at(LOCALHOST).count_keys(revision=begun.revision).count
        except EtcdError as error:
            if cause_of(error) is not Cause.COMPACTED:
                raise
    host.files.remove(host.paths.etcd_reset)
    host.files.remove(host.paths.etcd_reset_copy)
    if count != begun.keys:
        raise Refused(
            "reset-keys-missing",
            f"the new cluster started with {count} keys, but the old cluster had {begun.keys}",
            "stop all programs that write to etcd. Run `keel mesh etcd backup list` to find the"
            " snapshot that the reset saved, and restore it with `keel mesh etcd restore`",
        )


def _read_logs(
    host: Host, node: Node, me: Member, members: Iterable[Member]
) -> dict[Member, LogAnswer | None]:
    """Return the end of the log of this member and of each member that responds.

    The value is None for a member that has no data of its own.
    """
    host.console.waiting("Comparing the members' logs")
    requests = {member: Ask() for member in members}
    replies = rpc.call_all(host, node, requests, LOG, LogAnswer, timeout_seconds=LOG_SECONDS)
    own = inspect_own_data(host) if has_log(host) and not _why_foreign(host) else None
    logs: dict[Member, LogAnswer | None] = {me: own}
    for member, reply in replies.items():
        if not isinstance(reply, KeelError):
            logs[member] = reply.body
        elif isinstance(reply, PeerError) and reply.reason == rule_names.RESET_NO_DATA:
            logs[member] = None
    return logs
