"""Notices that the other voters have gone back in time, and saves what only this member has.

The start guard prevents that while it hears a member with the newer data. But that member may be
cut off or switched off, and a machine that resumes from a snapshot with memory passes no guard.
Raft then fails silently. The leader counts the member's longer log as a copy of its own, and the
member answers reads from its own data. Later the member stalls, or applies the leader's writes to
its own data, or gets the leader's whole database.

keel.mesh.etcd.cluster.divergence_policy says what counts as a proof. Before a start, the guard has
an earlier one (keel.mesh.etcd.local.fork_check).

Invariants:
* A member without a leader holds a copy of its data, and a witness of what it has committed. The
  copy is deleted only after a majority has confirmed the witness, or a reset has replaced the
  cluster. If no comparison is possible any more, the copy becomes an ordinary snapshot.
* keel stops only this node's etcd, and only if a majority of all voters differs from this member,
  and no difference is found among that majority. Those voters are a quorum without this member.
* (D1) While too few voters respond for that, a follower stops if it differs from the leader and
  does no work. No quorum can use that follower, and its data would make a reset look unnecessary.
* The order is: stop etcd, give the copy its final name, move the data aside, delete the witness.
  So the next pass repeats what an interrupted pass has begun. No data is deleted.
* A member that serves, and holds no copy, sends no request.
* The logs are read only if the hashes decide nothing, because that can take a minute.
"""

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv6Address

from keel.formats import codec
from keel.mesh.channel import rpc, silence
from keel.mesh.channel.handler_types import Request
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcd.backup import held_data, salvage
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.cluster import divergence_policy as policy, member_list
from keel.mesh.etcd.cluster.divergence_policy import Agreement, CommitSample, Hashed
from keel.mesh.etcd.local import (
    corruption,
    data_hash,
    data_transfer,
    database_link,
    failure,
    fork_check,
    in_use,
    work,
)
from keel.mesh.etcd.local.data_hash import PATIENT_SECONDS
from keel.mesh.etcd.local.status import LIST_SECONDS, LocalStatus
from keel.mesh.etcd_errors import corrupt_members
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdmsg.cluster_messages import TermsAnswer
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.records import TERMS
from keel.mesh.node import last_pass, store
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.ports.local_etcd import DataState
from keel.results.errors import EtcdError, KeelError, Refused
from keel.results.outcome import StepResult, done, nothing
from keel.results.remedy import join_names
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, EtcdClusterId

TERMS_SECONDS = 120.0
REST_SECONDS = 600.0  # The pause after a comparison of the logs that has decided nothing.
START_SECONDS = 30.0  # An ordinary start is not compared.

Verdicts = Mapping[IPv6Address, Agreement]
NOT_DUE = "no comparison with the other voters is due"
NO_DIFFERENCE = "found no difference from the other voters' data"
NOT_COMPARABLE = (
    "kept this member's earlier data as an ordinary snapshot, because the other voters no longer"
    " have the history for a comparison"
)


def check(state: State, local: LocalStatus) -> StepResult:
    """Hold a copy of the data, or compare the data with the other voters. A step of the tend."""
    host, own = state.host, local.status
    held = _load_held(state)
    if state.cluster.stage is Stage.STARTING:
        database_link.renew(host)  # The new copy may need the room of the abandoned database.
    if state.cluster.stage is not Stage.FORMED or local.requires_auth:
        return nothing(NOT_DUE)
    if own is not None and (own.learner or corrupt_members(own)):
        return nothing(NOT_DUE)  # etcd's alarm has a comparison of its own.
    if own is not None and not own.leader and not local.stalled:
        if held is None:
            _hold(state, own)
        return nothing("this member's data is compared when etcd has a leader again")
    if own is None and (index := _forked_index(state)):
        return _give_up(state, held or _witness(state, index), must_stop=True)
    if own is None and not _is_stuck(state):
        return nothing(NOT_DUE)
    if held is not None:
        return _compare_held(state, local, held)
    if local.stalled or own is None:
        return _compare_stuck(state, local)
    _release(host)
    return nothing(NOT_DUE)


def _load_held(state: State) -> CommitSample | None:
    """Return the witness of the held copy. Abandoned data is not compared."""
    host, cluster = state.host, state.cluster
    held = store.load_optional(host, CommitSample, host.paths.held_witness)
    if held and (held.cluster_id, held.attempt) != (cluster.cluster_id, cluster.attempt):
        if held.cluster_id == cluster.cluster_id:  # The operator has recovered this member.
            held_data.keep_as_snapshot(host, held.taken, held.cluster_id)
        _release(host)
        return None
    if held is None and cluster.stage is Stage.FORMED and (old := database_link.replaced(host)):
        with suppress(Refused):  # A damaged database is of no use.
            # etcd writes the new database's index into the old one when it closes that.
            index = max(1, host.snapshots.applied_index(old) - 1)
            return replace(_witness(state, index), taken=host.snapshots.changed_at(old))
    return held


def _hold(state: State, own: EtcdStatus) -> None:
    """Without room for a snapshot, a link still keeps the database if the leader replaces it."""
    host = state.host
    witness = _witness(state, own.raft_index, _own_hash(host))
    try:
        held_data.take(host, own)
    except KeelError as error:
        host.console.say(f"etcd: cannot save the data while there is no leader: {error.summary()}")
        database_link.create(host)
    store.save_optional(host, host.paths.held_witness, witness)


def _release(host: Host) -> None:
    host.files.remove(host.paths.held_snapshot)
    held_data.remove_partial(host)
    database_link.renew(host)
    host.files.remove(host.paths.held_witness)
    host.files.remove(host.paths.logs_compared)  # The next copy is compared without a pause.


def _compare_held(state: State, local: LocalStatus, held: CommitSample) -> StepResult:
    host, own = state.host, local.status
    verdict = _compare(state, local, held)
    if verdict is Agreement.OPEN:
        return nothing("too few voters have responded to compare this member's data")
    present = None
    if verdict is not Agreement.SAME and own is not None and not local.stalled:
        present = _compare(state, local, _witness(state, own.raft_index, _own_hash(host)))
    if Agreement.DIFFERS in (verdict, present):
        # The leader may have replaced the whole database, so that the member is healthy again.
        return _give_up(state, held, must_stop=present is not Agreement.SAME)
    if verdict is Agreement.UNCLEAR:
        held_data.keep_as_snapshot(host, held.taken, held.cluster_id)
    _release(host)
    return done(NOT_COMPARABLE) if verdict is Agreement.UNCLEAR else nothing(NO_DIFFERENCE)


def _forked_index(state: State) -> int | None:
    """Return the last index of data whose start has failed, if most voters lack its last write."""
    host = state.host
    unit = host.units.state(ETCD_UNIT)
    if unit.main_pid or not (unit.restarts or failure.has_failed(unit)):
        return None
    data = host.overlay.data_progress()
    others = _responding(state)
    if data is None or not member_list.best_known(host, None, others).leader:
        return None
    lacking = fork_check.count_lacking(data, [host.etcd_at(at) for at in others])
    return data.applied if is_majority(lacking, of=len(data.voters)) else None


def _responding(state: State) -> list[IPv6Address]:
    capable = (member.address for member in health_probe.capable_others(state.node))
    return [at for at in capable if not silence.was_silent(state.host, at)]


def _is_stuck(state: State) -> bool:
    """Whether an etcd that does not respond has been starting for long, or keeps failing."""
    host = state.host
    loaded = in_use.loaded_settings(host)
    if loaded is None or loaded.at is None or host.overlay.data_state() is not DataState.PRESENT:
        return False
    unit = host.units.state(ETCD_UNIT)
    if unit.restarts > failure.USUAL_RETRIES:
        return True
    is_long = unit.active == "activating" and host.clock.monotonic() - loaded.at > START_SECONDS
    return is_long and not data_transfer.incoming(host, state.node, unit)


def _compare_stuck(state: State, local: LocalStatus) -> StepResult:
    """A member whose log conflicts with the leader's accepts no entry, not even for its start."""
    host, own = state.host, local.status
    witness = _witness(state, own.raft_index, _own_hash(host)) if own else _witness(state, 0)
    if _compare(state, local, witness) is Agreement.DIFFERS:
        return _give_up(state, witness, must_stop=True)
    return nothing(NO_DIFFERENCE)


def _witness(state: State, index: int, data: Hashed | None = None) -> CommitSample:
    return CommitSample(
        cluster_id=state.cluster.cluster_id or EtcdClusterId(0),
        attempt=state.cluster.attempt,
        taken=state.host.clock.now(),
        index=index,
        data=data,
    )


def _own_hash(host: Host) -> Hashed | None:
    try:
        return Hashed(*host.etcd_at(LOCALHOST).data_hash(timeout_seconds=data_hash.HASH_SECONDS))
    except EtcdError:
        return None


def _compare(state: State, local: LocalStatus, witness: CommitSample) -> Agreement:
    """Compare with the other voters. Raise Refused if they differ, but are too few to decide."""
    host, node = state.host, state.node
    known = member_list.best_known(host, local.status, _responding(state))
    if local.status is None and not known.leader:
        return Agreement.OPEN  # The start waits for a quorum.
    listed = (one.address for one in known.members if not one.learner)
    voters = [at for at in listed if at is not None and at != node.address]
    verdicts = {at: _ask_etcd(host, at, witness) for at in voters}
    verdict = policy.of_cluster(verdicts.values())
    serves = local.status is not None and not local.stalled
    if verdict is not Agreement.DIFFERS and not (serves and _needs_no_logs(host, local, verdict)):
        verdicts |= _ask_for_logs(state, witness, verdicts)
        verdict = policy.of_cluster(verdicts.values())
    differing = [at for at in voters if verdicts[at] is Agreement.DIFFERS]
    is_useless = verdict is Agreement.DISPUTED and not serves and not _leads(host, LOCALHOST)
    if is_useless and any(_leads(host, at) for at in differing):
        return Agreement.DIFFERS  # No quorum can use this follower (D1).
    if verdict is Agreement.DISPUTED or (
        verdict is Agreement.DIFFERS and data_hash.find_disagreement(host, differing)
    ):
        raise _disputed(state, differing)
    return verdict


def _needs_no_logs(host: Host, local: LocalStatus, verdict: Agreement) -> bool:
    """Only a member that completes a write now can wait for a later comparison."""
    if verdict is Agreement.OPEN and local.status is not None:
        return work.is_working(host.etcd_at(LOCALHOST), local.status.applied_index)
    return verdict is Agreement.SAME


def _leads(host: Host, address: IPv6Address) -> bool:
    try:
        status = host.etcd_at(address).status(timeout_seconds=LIST_SECONDS)
    except EtcdError:
        return False
    return status.leader == status.member_id


def _ask_etcd(host: Host, address: IPv6Address, witness: CommitSample) -> Agreement:
    if silence.was_silent(host, address):
        return Agreement.OPEN
    etcd = host.etcd_at(address)
    try:
        first = etcd.look(timeout_seconds=LIST_SECONDS)
        is_current = first.members is not None  # The voter has completed a linearizable read.
        if first.cluster_id != witness.cluster_id:
            return Agreement.OPEN
        if etcd.status(timeout_seconds=LIST_SECONDS).raft_index < witness.index and is_current:
            return Agreement.DIFFERS
        if witness.data is None:
            return Agreement.UNCLEAR
        own, other = witness.data, Hashed(*etcd.data_hash(timeout_seconds=PATIENT_SECONDS))
        # At a compaction's own revision, etcd returns the hash from before that compaction.
        if other.revision > own.revision > own.compacted == other.compacted:
            other = Hashed(*etcd.data_hash(revision=own.revision, timeout_seconds=PATIENT_SECONDS))
    except EtcdError:
        return Agreement.OPEN
    return policy.of_hashes(own, other, is_current=is_current)


def _ask_for_logs(state: State, witness: CommitSample, verdicts: Verdicts) -> Verdicts:
    """Equal data does not prove equal logs, because an entry need not change a key. A voter that
    seems to lag is asked too, because no read completes while a diverged member is the leader."""
    host, node = state.host, state.node
    undecided = (at for at, one in verdicts.items() if one is not Agreement.DIFFERS)
    addresses = (at for at in undecided if not silence.was_silent(host, at))
    responding = list(filter(None, map(node.view.by_address, addresses)))
    if not responding:
        return {}
    if last_pass.age(host, host.paths.logs_compared) < REST_SECONDS:
        return {member.address: Agreement.OPEN for member in responding}
    try:
        own = salvage.read_terms(host, before_copy=witness.index or None)
    except KeelError:
        return {}  # Other warnings report a damaged log.
    found = {}
    if not witness.index:  # etcd does not respond, so only the log has its commit index.
        from_log = replace(witness, index=own.commit)
        found = {one.address: _ask_etcd(host, one.address, from_log) for one in responding}
    asked = (one for one in responding if found.get(one.address) is not Agreement.DIFFERS)
    requests = dict.fromkeys(asked, Ask())
    replies = rpc.call_all(host, node, requests, TERMS, TermsAnswer, timeout_seconds=TERMS_SECONDS)
    for member, reply in replies.items():
        verdict = (
            Agreement.OPEN if isinstance(reply, KeelError) else policy.of_terms(own, reply.body)
        )
        was_open = verdicts[member.address] is Agreement.OPEN  # Equal terms replace no hash.
        if verdict is Agreement.DIFFERS or not (was_open or verdict is Agreement.UNCLEAR):
            found[member.address] = verdict
    if rpc.bodies(replies) and Agreement.DIFFERS not in (*found.values(), *verdicts.values()):
        last_pass.stamp(host, host.paths.logs_compared)
    return found


def answer_terms(request: Request) -> TermsAnswer:
    """Only the worker can read etcd's log."""
    reply = request.host.worker(WorkerRequest.TERMS)
    return codec.loads(TermsAnswer, reply, max_bytes=MAX_ANSWER_BYTES)


def _disputed(state: State, differing: list[IPv6Address]) -> Refused:
    names = join_names(member_list.name_at(state.node, at) for at in differing)
    return Refused(
        "etcd-members-differ",
        f"etcd's data on this node differs from that on {names}, and no majority of the voters"
        " shows which data the cluster continues with",
        "start the voters that are offline. If they are permanently lost, switch off the member"
        " whose data you do not want, and follow the hints of `keel mesh status` on the other"
        " member",
    )


def _give_up(state: State, witness: CommitSample, *, must_stop: bool) -> StepResult:
    host = state.host
    if must_stop:
        host.units.stop(ETCD_UNIT)
    said = ["the other voters lack writes that this member has committed"]
    try:
        if file := held_data.keep_as_diverged(host, witness.taken, is_stopped=must_stop):
            said.append(f"Saved this member's data in {file}")
    except KeelError as error:
        if not must_stop or database_link.replaced(host):
            raise
        said.append(f"Cannot save a snapshot: {error.summary()}")
        said.append(f"Kept the database as {held_data.keep_database(host, witness.taken)}")
    if must_stop:
        aside = corruption.set_aside(host, corruption.DIVERGED)
        said.append(f"Stopped etcd, and moved its data to {aside}")
    _release(host)
    return done(". ".join(said), is_open=True)
