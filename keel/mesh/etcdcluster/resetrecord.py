"""The signed word that the etcd cluster began anew: the signer gives it, and who was in the old one
obeys it.

It is a roster record, so whoever returns hears it from any member, and stops.

Rules:
(E1) The signer's log names the new cluster before any record of it leaves.
(E2) A member gives up what is older than the newest of these that the root signed. Its data stays,
     and is moved aside when it comes in as a learner.
(E3) While a member of the newest cluster answers, none of an older one begins anew: a log of
     another cluster is not to be compared.
"""

from __future__ import annotations

from collections.abc import Iterable

from keel.errors import Refused
from keel.mesh import etcdstate
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import signing
from keel.mesh.etcdca.healthprobe import Answers, probe_capable
from keel.mesh.etcdcluster import bootstrap, bootstrapplan, memberlist
from keel.mesh.etcdmsg import ClusterRecord, savereceived, seal_by_root
from keel.mesh.etcdmsg.resetmessages import ResetAnswer
from keel.mesh.etcdmsg.verifygrants import read_reset
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Cluster, RecordState, bootstraps, files
from keel.mesh.etcdstate.bootstraps import BootstrapLog, BootstrapMember
from keel.mesh.etcdstate.learnerlog import LearnerLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import RESET, ResetRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing
from keel.ports import Host
from keel.types import FormationId, Nonce
from keel.unitnames import SYNC_UNIT

NAME = "reset"


def sign(asked: Request) -> ResetAnswer:
    """The channel's kind `reset`, on the signer."""
    record = grant(asked.host, asked.node, asked.member, asked.body.formation)
    return ResetAnswer(record=record)


def grant(host: Host, node: Node, survivor: Member, formation: FormationId) -> bytes:
    """The record of a cluster that has the survivor alone; Refused while there is a leader. Asked
    again for the same one it signs again."""
    signing.require_signer(host)
    answers: Answers = {}
    if files.load_bootstrap_log(host).formed != formation:  # it looks itself, whatever that one saw
        answers = probe_capable(State(host, node))
        refuse_living(memberlist.hearing(host, node, answers))
    with store.locked(host, "the mesh"):
        node = store.require(host)
        if live_grant(files.load_ledger(host), survivor.key) is None:
            raise Refused(
                "reset-not-granted",
                f"{survivor.display} has no certificate that counts",
                "run `keel mesh etcd tend` there, then this again",
            )
        log = files.load_bootstrap_log(host)
        if log.formed != formation:
            _refuse_older(host, node, log, survivor, answers)
            alone = (BootstrapMember(address=survivor.address, key=survivor.key),)
            nonce, now = Nonce(host.random.bytes(16).hex()), host.clock.now()
            attempt = bootstrapplan.attempt(node.mesh, formation, nonce, alone, now=now)
            log = bootstraps.note_leader(log, attempt)
            files.save_bootstrap_log(host, log)  # E1
            files.save_learner_log(host, LearnerLog())
        record = bootstrap.sign(host, node, RecordState.EXISTING)
        if _newest(State(host, node), formation) is None:
            epoch = savereceived.parse_record(record).epoch
            body = ResetRecord(mesh=node.mesh, ed25519=node.key, formation=formation, epoch=epoch)
            root, pair = signing.require_signer(host), node.identity.signing
            signed = seal_by_root(RESET, body, root, member=pair)
            store.merge_into(host, node, (signed,))
    host.units.start(SYNC_UNIT, block=False)
    return record


def follow(state: State) -> StepResult:
    """Give up a cluster that another one took the place of (E2)."""
    unchanged = nothing(NAME, "no cluster took the place of this one")
    if not has_ended(state, state.cluster):
        return unchanged
    with state.locked() as current:
        cluster = current.cluster
        if cluster.formation is None or not has_ended(current, cluster):
            return unchanged
        state.host.overlay.stop()
        files.save_cluster(state.host, etcdstate.give_up(cluster, cluster.formation))
    return done(
        NAME,
        "the cluster began anew without this member: its etcd was stopped, and its data is moved"
        " aside when it comes in again",
        is_open=True,
    )


def has_ended(state: State, cluster: Cluster) -> bool:
    """Whether another cluster took the place of this one, by the signer's word."""
    newest = _newest(state)
    return (
        newest is not None
        and newest.formation != cluster.formation
        and newest.epoch > cluster.epoch
    )


def is_over(host: Host, node: Node, record: ClusterRecord) -> bool:
    """Whether the cluster began anew once more after this record of a reset."""
    newest = _newest(State(host, node))
    return newest is not None and newest.epoch > record.epoch


def refuse_living(hearing: Iterable[Member]) -> None:
    """`hearing`: whose etcd hears a leader."""
    if heard := ", ".join(sorted(one.display for one in hearing)):
        raise Refused(
            "reset-has-leader",
            f"etcd has a leader, as {heard} says: the cluster lives",
            "look at `keel mesh etcd status`",
        )


def _refuse_older(
    host: Host, node: Node, log: BootstrapLog, survivor: Member, answers: Answers
) -> None:
    """E3, also while the newest cluster's first member has not started it yet."""
    held = {member.key: one.formation for member, one in answers.items()}
    held[node.key] = files.load_cluster(host).formation
    first = {
        one.key
        for attempt in log.formations
        if attempt.formation == log.formed and len(attempt.members) == 1
        for one in attempt.members
    }
    newer = [
        one.display
        for one in node.view.members
        if one.key in held and (one.key in first or held[one.key] == log.formed)
    ]
    is_older = held.get(survivor.key) != log.formed and survivor.key not in first
    if log.formed and newer and is_older:
        raise Refused(
            "reset-begun",
            f"the cluster began anew already, with {', '.join(sorted(newer))}",
            "type this there; if the data there is lost, switch that machine off first",
        )


def _newest(state: State, formation: FormationId | None = None) -> ResetRecord | None:
    """In the roster, signed by a root that this node trusts; of that formation if one is named."""
    roots, found = state.roots, []
    for entry in state.node.roster.entries.values():
        if entry.kind == RESET:
            try:
                found.append(read_reset(entry.raw, roots))
            except Refused:
                continue  # any member can spread one, and only the root's counts
    named = [one for one in found if formation in (None, one.formation)]
    return max(named, key=lambda one: one.epoch, default=None)
