"""The record of a reset: the signer signs it, and the other members abandon the old cluster.

The record is part of the roster. So a member that returns gets the record from any other member.

Invariants:
* The signer signs a new cluster only for a survivor with a valid grant, and only if no member that
  responds to the signer has a leader.
* (Y1) After a reset, a survivor of the older cluster cannot reset again while a member of the newer
  cluster responds. The logs of different clusters cannot be compared.
* (Y2) The new cluster is in the signer's log before its record is signed. The record of the reset
  is in the signer's roster before the survivor gets the cluster record.
* (Y3) A record of a reset counts only if a trusted root has signed it, and only against a cluster
  with a lower epoch.
* (Y4) A member stops its etcd before it records that it has abandoned the old cluster. Its data
  stays on its disk.
* (Y5) The signer signs the record again with each new root. So a member that has missed a reset and
  a change of the root needs no replaced root to verify the record.
* (Y6) A reset that is in the signer's log but not in its roster was interrupted, and no member has
  acted on it (Y2). The signer drops that reset once its old cluster has a leader again.
"""

import contextlib
from collections.abc import Iterable, Sequence
from datetime import timedelta

from cryptography import x509

from keel.mesh import etcdstate
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.ca.health_probe import Answers, probe_capable
from keel.mesh.etcd.cluster import bootstrap, bootstrap_plan, member_list
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdmsg import save_received, seal_by_root, verify_grants
from keel.mesh.etcdmsg.cluster_messages import ResetAnswer
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import RecordState, Stage, bootstraps, files
from keel.mesh.etcdstate.learner_log import LearnerLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import RESET, ResetRecord
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.outcome import StepResult, done, nothing
from keel.values.record_types import replace
from keel.values.types import FormationId

INSTALL_TIME = timedelta(minutes=1)
"""How long a survivor may take to install its data after it has received its cluster record.
It only saves a few files, and renames two directories."""
SKIPPED_EPOCHS = 100
"""A signer may have been restored while the other members were offline. Those members then have
later records, which the reset must still replace (Y3). A new or restored signer skips ten times as
many epochs (keel.mesh.etcd.signer.catch_up), so its cluster outlasts a reset that it has not heard
of."""


def answer(request: Request) -> ResetAnswer:
    record = grant(request.host, request.node, request.member, request.body.formation)
    return ResetAnswer(record=record)


def grant(host: Host, node: Node, survivor: Member, formation: FormationId) -> bytes:
    """Sign the record of a cluster whose only member is the survivor. Safe to repeat."""
    signing.require_signer(host)
    answers: Answers = {}
    if files.load_bootstrap_log(host).formed != formation:
        # The cluster may still be running, and only the survivor may be cut off.
        answers = probe_capable(State(host, node))
        refuse_living(member_list.with_leader(host, node, answers))
    with store.locked_node(host) as node:
        if live_grant(files.load_ledger(host), survivor.key) is None:
            raise Refused(
                "reset-not-granted",
                f"cannot reset the cluster: {survivor.display} has no valid certificate for etcd",
                f"run `keel mesh etcd tend` on {survivor.display}, then run the reset again",
            )
        log = files.load_bootstrap_log(host)
        if log.formed != formation:
            _refuse_older(host, node, log, survivor, answers)
            alone = (bootstraps.BootstrapMember(address=survivor.address, key=survivor.key),)
            nonce = host.nonce()
            now = host.clock.now()
            attempt = bootstrap_plan.new_attempt(node.mesh, formation, nonce, alone, now=now)
            log = replace(bootstraps.note_leader(log, attempt), epoch=log.epoch + SKIPPED_EPOCHS)
            host.save(host.paths.bootstrap_log, log)
            host.save(host.paths.learner_log, LearnerLog())
        record = bootstrap.sign(host, node, RecordState.EXISTING)
        if newest(State(host, node), formation) is None:
            _publish(host, node, formation, save_received.parse_record(record).epoch)
    units.trigger_sync(host)
    return record


def _publish(host: Host, node: Node, formation: FormationId, epoch: int) -> None:
    """Add the record of a reset to the roster. The caller holds the lock."""
    body = ResetRecord(mesh=node.mesh, ed25519=node.key, formation=formation, epoch=epoch)
    root = signing.require_signer(host)
    store.merge_into(host, node, (seal_by_root(RESET, body, root, member=node.identity.signing),))


def _needs_signing(state: State) -> bool:
    """Whether a reset created the signer's cluster, but the current root has not signed it (Y5).

    The reset's existing record need not be verified, because the new record takes its content from
    the signer's own log.
    """
    resets = state.node.roster.bodies(ResetRecord)
    if not resets or state.authority is None or has_ended(state):
        return False
    formed = state.bootstrap_log.formed
    signed = _verified(state.node, (state.authority.certificate,))
    was_reset = any(reset.formation == formed for reset in resets)
    return was_reset and not any(reset.formation == formed for reset in signed)


def _sign_again(state: State) -> StepResult:
    host = state.host
    with state.locked() as current:
        log = current.bootstrap_log
        if log.formed is not None and _needs_signing(current):
            signing.require_signer(host)
            # The epoch must rise, or the roster would drop the new record as a duplicate.
            host.save(host.paths.bootstrap_log, replace(log, epoch=log.epoch + 1))
            _publish(host, current.node, log.formed, log.epoch + 1)
    units.trigger_sync(host)
    return done("signed the record of the last reset with the new root")


def _is_unannounced(state: State) -> bool:
    """Whether the signer's log names a new cluster that no record in the roster announces (Y6)."""
    if state.authority is None or state.cluster.stage is not Stage.FORMED:
        return False
    log, own = state.bootstrap_log, state.cluster.formation
    logged = {attempt.formation for attempt in log.formations}
    if log.formed == own or log.formed not in logged or own not in logged:
        return False
    return all(reset.formation != log.formed for reset in state.node.roster.bodies(ResetRecord))


def _drop_unannounced(state: State) -> StepResult:
    with state.locked() as current:
        if _is_unannounced(current) and (own := current.cluster.formation):
            log = bootstraps.return_to(current.bootstrap_log, own)
            state.host.save(state.host.paths.bootstrap_log, log)
    return done("dropped an interrupted reset, because the old cluster has a leader again")


def follow(state: State) -> StepResult:
    """Stop etcd and abandon its cluster if a reset has replaced that cluster (Y4).

    On the signer, keep the record of the last reset verifiable (Y5).
    """
    if _needs_signing(state):
        return _sign_again(state)
    if _is_unannounced(state) and local_status.sees_leader(state.host):
        return _drop_unannounced(state)
    unchanged = nothing("no reset is in progress")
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
        "stopped etcd because a reset has replaced its cluster. The old data is moved aside when"
        " this node joins the new cluster",
        is_open=True,
    )


def has_ended(state: State) -> bool:
    """Whether a reset has replaced the cluster that this node is in."""
    cluster, last = state.cluster, newest(state)
    return last is not None and last.formation != cluster.formation and last.epoch > cluster.epoch


def is_replaced(state: State) -> bool:
    """Whether a reset has replaced this node's last cluster, even if the node has left it since."""
    record, last = save_received.current_record(state), newest(state)
    if record is None or last is None:
        return False
    return last.formation != record.formation and last.epoch > record.epoch


def refuse_living(with_leader: Iterable[Member]) -> None:
    if names := list_names(with_leader):
        raise Refused(
            rule_names.RESET_HAS_LEADER,
            f"cannot reset a running cluster: etcd has a leader, as reported by {names}",
            "do not reset the cluster. Run `keel mesh status`, and follow its hints for the"
            " members that are down",
        )


def _refuse_older(
    host: Host, node: Node, log: bootstraps.BootstrapLog, survivor: Member, answers: Answers
) -> None:
    """Refuse a survivor of an older cluster while a member of the newest cluster responds (Y1).

    The survivor of the last reset counts as such a member while it may be installing its data.
    After that time its command was interrupted, and another survivor may have a newer log.
    """
    formation_of = {member.key: reply.formation for member, reply in answers.items()}
    formation_of[node.key] = files.load_cluster(host).formation
    resets = [a for a in log.formations if a.formation == log.formed and len(a.members) == 1]
    installers = {a.members[0].key for a in resets if host.clock.now() < a.reserved + INSTALL_TIME}
    newer = [
        m.display
        for m in node.view.members
        if m.key in formation_of and (m.key in installers or formation_of[m.key] == log.formed)
    ]
    own = formation_of.get(survivor.key)
    is_older = own not in (log.formed, *_forgotten(node, log)) and survivor.key not in installers
    if log.formed and newer and is_older:
        names = ", ".join(sorted(newer))
        raise Refused(
            "reset-begun",
            f"the cluster has already been reset, and the new cluster is on {names}",
            f"run this command on {names} instead. If the data on {names} is lost, switch {names}"
            " off, then run this command again on this node",
        )


def _forgotten(node: Node, log: bootstraps.BootstrapLog) -> list[FormationId]:
    """Return the last reset that this node has signed, if its restored log lacks that reset."""
    own = [reset for reset in node.roster.bodies(ResetRecord) if reset.ed25519 == node.key]
    last = sorted(own, key=lambda reset: reset.epoch)[-1:]
    logged = {attempt.formation for attempt in log.formations}
    return [reset.formation for reset in last if reset.formation not in logged]


def newest(state: State, formation: FormationId | None = None) -> ResetRecord | None:
    """Return the newest reset in the roster, or the reset that created `formation` if given."""
    resets = _verified(state.node, state.roots)
    matching = (reset for reset in resets if formation in (None, reset.formation))
    return max(matching, key=lambda reset: reset.epoch, default=None)


def _verified(node: Node, roots: Sequence[x509.Certificate]) -> list[ResetRecord]:
    """Return the resets in the roster that one of these roots has signed."""
    resets = []
    for entry in node.roster.entries.values():
        if entry.kind == RESET:
            with contextlib.suppress(Refused):  # Any member can spread a forged record (Y3).
                resets.append(verify_grants.read_reset(entry.raw, roots))
    return resets
