"""The record of a reset: the signer signs it, and members of the old cluster obey it.

It is part of the roster, so a member that returns gets it from any peer and stops its etcd.
"""

import contextlib
from collections.abc import Iterable

from keel.errors import Refused
from keel.mesh import etcdstate
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import bootstrap, bootstrap_plan, member_list
from keel.mesh.etcdmsg import savereceived, seal_by_root, verifygrants
from keel.mesh.etcdmsg.clustermessages import ResetAnswer
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import RecordState, bootstraps, files
from keel.mesh.etcdstate.learnerlog import LearnerLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import RESET, ResetRecord
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing
from keel.ports import Host
from keel.types import FormationId


def answer(request: Request) -> ResetAnswer:
    record = grant(request.host, request.node, request.member, request.body.formation)
    return ResetAnswer(record=record)


def grant(host: Host, node: Node, survivor: Member, formation: FormationId) -> bytes:
    """Sign the record of a cluster with the survivor alone. Asked again, it signs again."""
    signing.require_signer(host)
    answers: Answers = {}
    if files.load_bootstrap_log(host).formed != formation:  # the survivor may be the one cut off
        answers = probe_capable(State(host, node))
        refuse_living(member_list.with_leader(host, node, answers))
    with store.locked_node(host) as node:
        if live_grant(files.load_ledger(host), survivor.key) is None:
            raise Refused(
                "reset-not-granted",
                f"{survivor.display} has no certificate that counts",
                "run `keel mesh etcd tend` there, then this again",
            )
        log = files.load_bootstrap_log(host)
        if log.formed != formation:
            _refuse_older(host, node, log, survivor, answers)
            alone = (bootstraps.BootstrapMember(address=survivor.address, key=survivor.key),)
            nonce, now = host.nonce(), host.clock.now()
            attempt = bootstrap_plan.new_attempt(node.mesh, formation, nonce, alone, now=now)
            host.save(host.paths.bootstrap_log, bootstraps.note_leader(log, attempt))
            host.save(host.paths.learner_log, LearnerLog())
        record = bootstrap.sign(host, node, RecordState.EXISTING)
        if newest(State(host, node), formation) is None:
            epoch = savereceived.parse_record(record).epoch
            body = ResetRecord(mesh=node.mesh, ed25519=node.key, formation=formation, epoch=epoch)
            root, pair = signing.require_signer(host), node.identity.signing
            store.merge_into(host, node, (seal_by_root(RESET, body, root, member=pair),))
    units.kick_sync(host)
    return record


def follow(state: State) -> StepResult:
    """Stop etcd and give up its cluster if a reset has replaced that."""
    unchanged = nothing("no cluster took the place of this one")
    if not has_ended(state):
        return unchanged
    with state.locked() as current:
        cluster = current.cluster
        if cluster.formation is None or not has_ended(current):
            return unchanged
        state.host.overlay.stop()
        state.host.save(
            state.host.paths.etcd_cluster, etcdstate.give_up(cluster, cluster.formation)
        )
    return done(
        "the cluster was reset without this member: its etcd was stopped, and its data is moved"
        " aside when it comes in again",
        is_open=True,
    )


def has_ended(state: State) -> bool:
    """Whether a reset has replaced the cluster that this node is in."""
    cluster, last = state.cluster, newest(state)
    return last is not None and last.formation != cluster.formation and last.epoch > cluster.epoch


def refuse_living(with_leader: Iterable[Member]) -> None:
    if names := list_names(with_leader):
        raise Refused(
            "reset-has-leader",
            f"etcd has a leader, as {names} says: the cluster lives",
            "look at `keel mesh etcd status`",
        )


def _refuse_older(
    host: Host, node: Node, log: bootstraps.BootstrapLog, survivor: Member, answers: Answers
) -> None:
    """Refuse a survivor of an older cluster while a member of the newest answers, or its founder
    that has yet to start it: logs of different clusters cannot be compared."""
    formation_of = {member.key: reply.formation for member, reply in answers.items()}
    formation_of[node.key] = files.load_cluster(host).formation
    resets = [a for a in log.formations if a.formation == log.formed and len(a.members) == 1]
    founders = {attempt.members[0].key for attempt in resets}
    newer = [
        m.display
        for m in node.view.members
        if m.key in formation_of and (m.key in founders or formation_of[m.key] == log.formed)
    ]
    is_older = formation_of.get(survivor.key) != log.formed and survivor.key not in founders
    if log.formed and newer and is_older:
        raise Refused(
            "reset-begun",
            f"the cluster was reset already, to {', '.join(sorted(newer))}",
            "type this there; if the data there is lost, switch that machine off first",
        )


def newest(state: State, formation: FormationId | None = None) -> ResetRecord | None:
    """The newest reset in the roster, of `formation` if that is given."""
    roots, resets = state.roots, []
    for entry in state.node.roster.entries.values():
        if entry.kind == RESET:
            with contextlib.suppress(Refused):  # any member can spread one; only a root's counts
                resets.append(verifygrants.read_reset(entry.raw, roots))
    matching = (reset for reset in resets if formation in (None, reset.formation))
    return max(matching, key=lambda reset: reset.epoch, default=None)
