"""Signs a cluster record when etcd's member list changes, and sends it to the members that lack it.

Members that have started share one record. A learner that has not started gets a separate record,
which names the member ID that the learner replaces.

Invariants:
* (D1) A member that etcd lists as started, but that has lost its state, gets no record. A record
  would make that member start etcd with an empty data directory.
* A member that has requested a replacement is not sent its learner's record. The member fetches the
  record, which also ends its request.
* A member that has missed a record gets the current one. That record is signed again if it has
  expired, or if the signer or the roots have changed, because the member would reject it.
* No record is signed for a learner that lacks the trusted roots, or has a pending network change.
  The learner would reject each record, and each record changes the signer's files, which the
  members then fetch again.
* (D2) The record of the signer's own replacement is sent to nobody. A member that has not recorded
  its first leader yet would take that record for its own replacement, and move its data aside.
"""

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers
from keel.mesh.etcd.cluster import bootstrap, learner_plan, member_list
from keel.mesh.etcd.cluster.member_list import Members
from keel.mesh.etcdmsg import ClusterRecord, TakeRecord, save_received
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import RecordState, Stage, files, is_behind
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.values.types import SigningKey


def spread(state: State, listed: Members, answers: Answers) -> tuple[str, ...]:
    """Send the records that are due, and return the names of the members that accepted one.

    Nothing is signed while all members have started and have the current record.
    """
    host, node = state.host, state.node
    has_started = {member.address: bool(member.client_urls) for member in listed}
    started = {
        member: answer
        for member, answer in answers.items()
        # An idle member has lost its state (D1).
        if has_started.get(member.address) and answer.stage is not Stage.IDLE
    }
    record = save_received.current_record(state)
    all_have = record and all(answer.epoch >= record.epoch for answer in started.values())
    settled = all_have and all(has_started.values())
    if record and settled and not _is_outdated(state, record, listed):
        return ()
    with store.locked(host):
        shared, lacking = _shared_record(State(host, node), listed, started)
        epoch = save_received.parse_record(shared).epoch
        records = dict.fromkeys(lacking, shared) | {
            member: sign(host, node, listed, learner=member.key)
            for member, answer in answers.items()
            if has_started.get(member.address) is False
            and answer.epoch <= epoch
            and not answer.replacing  # That member fetches the record itself.
            # The learner would reject the record.
            and answer.root in bundle.fingerprints(state.roots)
            and not answer.window_open
        }
    messages = {member: TakeRecord(record=raw) for member, raw in records.items()}
    return bootstrap.send(host, node, messages) if messages else ()


def sign(host: Host, node: Node, listed: Members, *, learner: SigningKey | None = None) -> bytes:
    """Sign a record of etcd's list, for `learner` if given. The caller holds the lock."""
    log = files.load_learner_log(host)
    replaces = None if learner is None else learner_plan.former_id(log, learner)
    members = member_list.addresses(listed)
    return bootstrap.sign(host, node, RecordState.EXISTING, members=members, replaces=replaces)


def _shared_record(state: State, listed: Members, answers: Answers) -> tuple[bytes, list[Member]]:
    """Return the record for the members that have started, and the members that lack it.

    A new record is signed if necessary.
    """
    host, node = state.host, state.node
    record = save_received.current_record(state)
    raw = state.raw_record
    lacking = list(answers)
    if record and raw and not _is_outdated(state, record, listed):
        expired = record.expires <= host.clock.now()
        lost = [member for member, answer in answers.items() if answer.epoch == 0]
        lacking = [member for member, answer in answers.items() if answer.epoch < record.epoch]
        # A member may have lost a later record, which it got as a learner. That member still knows
        # the later epoch, and would reject this record.
        stale = expired or (lost and record.epoch < state.bootstrap_log.epoch)
        # The record of the signer's own replacement is sent to nobody (D2).
        is_for_all = record.state is RecordState.EXISTING and record.replaces is None
        if not lacking or (is_for_all and not stale):
            return raw, lacking
    raw = sign(host, node, listed)
    # With an old cluster.json, `store_record` would refuse the record.
    has_old_state = is_behind(state.cluster, files.ask_marker(host))
    if node.address in member_list.addresses(listed) and not has_old_state:
        save_received.store_record(host, node, raw)
    else:
        host.files.write(host.paths.etcd_record, raw)  # Otherwise the next pass would sign again.
    return raw, lacking


def _is_outdated(state: State, record: ClusterRecord, listed: Members) -> bool:
    return (record.formation, record.members, record.root, record.holder) != (
        state.bootstrap_log.formed,
        member_list.addresses(listed),
        certs.fingerprint((state.authority or signing.require_authority(state.host)).certificate),
        files.load_statement_envelope(state.host),
    )
