"""Records of a cluster that lives: signed after every change of etcd's list, sent to who lacks one.

Rules:
(S1) A record names exactly the members that etcd lists, under the log's next epoch, and the log
     is on disk before the record leaves.
(S2) Who has not started in its place is sent a record of its own, which says what ID it replaces.
     One whose operator wished for the place is not sent it, but asks: its wish ends with the taking
     (keel.mesh.etcdcluster.memberplace), never after its start.
(S3) Nobody is told to start over an empty directory as a member that started before.
(S4) No record is signed that nobody lacks.
"""

from __future__ import annotations

from keel.mesh.etcdca import signing
from keel.mesh.etcdca.healthprobe import Answers
from keel.mesh.etcdcluster import bootstrap, memberlist, scaleplan
from keel.mesh.etcdmsg import ClusterRecord, TakeRecord, savereceived
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import RecordState, Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import EtcdMember
from keel.types import SigningKey

EtcdMembers = tuple[EtcdMember, ...]


def spread(state: State, listed: EtcdMembers, answers: Answers) -> tuple[str, ...]:
    """Sign what etcd's list calls for, and send it to every listed member that answered and lacks
    it; who was told. Nothing is signed or sent when nobody lacks anything (S4)."""
    host, node = state.host, state.node
    has_started = {one.address: bool(one.client_urls) for one in listed}
    old = {
        member: answer
        for member, answer in answers.items()
        if has_started.get(member.address) and answer.stage is not Stage.IDLE  # S3
    }
    held = savereceived.current_record(state)
    is_current = held is not None and all(answer.epoch >= held.epoch for answer in old.values())
    if held and is_current and all(has_started.values()) and not _differs(state, held, listed):
        return ()
    with store.locked(host, "the mesh"):
        common, lacking = _common(host, node, listed, old)
        held = savereceived.current_record(State(host))
        epoch = 0 if held is None else held.epoch
        records = dict.fromkeys(lacking, common) | {
            member: _sign(host, node, listed, place_of=member.key)
            for member, answer in answers.items()
            if has_started.get(member.address) is False
            and answer.epoch <= epoch
            and not answer.replacing  # S2
        }
    messages = {member: TakeRecord(record=record) for member, record in records.items()}
    return bootstrap.send(host, node, messages) if messages else ()


def record_for(host: Host, node: Node, listed: EtcdMembers, asker: SigningKey) -> bytes:
    """The record for that member, which asked for its new place (S2)."""
    with store.locked(host, "the mesh"):
        return _sign(host, node, listed, place_of=asker)


def _common(
    host: Host, node: Node, listed: EtcdMembers, answers: Answers
) -> tuple[bytes, tuple[Member, ...]]:
    """The record for everybody who has started, signed anew when it has to be, and who lacks it."""
    held, raw = savereceived.current_record(State(host)), files.load_record(host)
    if held is None or raw is None or _differs(State(host), held, listed):
        return _sign_common(host, node, listed), tuple(answers)
    expired = held.expires <= host.clock.now()
    lacking = tuple(
        member
        for member, answer in answers.items()
        if answer.epoch < held.epoch and not (expired and answer.sees_leader)
    )
    if lacking and (expired or held.state is RecordState.NEW):
        raw = _sign_common(host, node, listed)
    return raw, lacking


def _differs(state: State, held: ClusterRecord, listed: EtcdMembers) -> bool:
    return (held.formation, held.members, held.root) != (
        state.bootstrap_log.formed,
        memberlist.addresses(listed),
        certs.fingerprint((state.authority or signing.require_authority(state.host)).certificate),
    )


def _sign_common(host: Host, node: Node, listed: EtcdMembers) -> bytes:
    """Signed, and taken by the signer itself; one that is not listed keeps it all the same, so
    that it knows what it signed (S4)."""
    raw = _sign(host, node, listed)
    if node.address in memberlist.addresses(listed):
        savereceived.store_record(host, node, raw)
    else:
        files.save_record(host, raw)
    return raw


def _sign(
    host: Host, node: Node, listed: EtcdMembers, *, place_of: SigningKey | None = None
) -> bytes:
    """`place_of`: whose new place it gives."""
    log = files.load_learner_log(host)
    replaces = None if place_of is None else scaleplan.former_id(log, place_of)
    members = memberlist.addresses(listed)
    return bootstrap.sign(host, node, RecordState.EXISTING, members=members, replaces=replaces)
