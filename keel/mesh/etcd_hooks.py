"""What `create`, `invite` and `join` do about etcd.

Invariants:
* (H1) No join fails because of etcd. An error becomes a note, and the etcd timer retries.
* `create` makes a root certificate only on the founder, and only while no other member is known to
  be the signer and no `keel mesh etcd form` has reserved this node.
"""

import contextlib

from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcd.ca import enrol, signing
from keel.mesh.etcd.cluster import bootstrap
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import Grant, save_received
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Stage, files, reservation_file
from keel.mesh.etcdstate.signer import signer_member, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.handlers import etcd
from keel.mesh.handlers.dispatch import Handlers
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import EtcdHint, Token
from keel.mesh.lifecycle.inviter import TokenEtcdInfo
from keel.mesh.lifecycle.join_report import JoinOutcome, has_too_few_members
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.monitoring.alerting import own_health
from keel.mesh.node import self_record, store
from keel.mesh.node.store import Node
from keel.mesh.reconcile import tend
from keel.ports import Host
from keel.results.errors import KeelError, LockHeld
from keel.results.outcome import Result
from keel.spec.model import Spec
from keel.values.types import Capability


def handlers() -> Handlers:
    """Return the channel's handlers for messages about etcd."""
    return Handlers(
        etcd=etcd.kinds(),
        give_etcd_part=bootstrap.admit,
        confirming=enrol.queue_relay,
        joined=bootstrap.confirm_join,
        own_role=own_health.role,
    )


def after_create(host: Host, spec: Spec, node: Node) -> tuple[str, ...]:
    """Create etcd's root and this node's certificate, if it is the founder and can run etcd."""
    genesis = node.roster.founding.genesis
    if not self_record.is_capable(host, spec) or node.key != genesis.ed25519:
        return ()
    state = State(host, node)
    if signer_of(state) not in (None, node.key) or reservation_file.load(host) is not None:
        return ()
    if genesis.capability is not Capability.ETCD and len(node.view.members) > 1:
        # The founder could not run etcd at first. The other members must agree to its new role,
        # which `keel mesh etcd form` asks them to do.
        return ()
    before = state.intermediate
    with store.locked(host):
        node = signing.publish_first_root(host)
    enrol.grant_self(host, node)
    return () if before else ("etcd/root g1 created",)


def token_info(host: Host, node: Node) -> TokenEtcdInfo:
    """Return what a new token says about etcd, without asking any other member."""
    state = State(host, node)
    signer = signer_member(state)
    root = certs.fingerprint(state.roots[0]) if state.roots else None
    return TokenEtcdInfo(hint=_hint(state), root=root, holder=signer.name if signer else None)


def _hint(state: State) -> EtcdHint:
    if state.authority is None:
        if signer_of(state) is None:
            return EtcdHint.NONE
        return EtcdHint.RUNNING if _expects_cluster(state) else EtcdHint.WAITING
    if state.bootstrap_log.formed is not None:
        return EtcdHint.RUNNING
    others = [m for m in state.node.view.members if m.capable and m.key != state.node.key]
    ledger = state.ledger
    ready = [member for member in others if live_grant(ledger, member.key)]
    return EtcdHint.FORMS if len(ready) == 1 else EtcdHint.WAITING


def _expects_cluster(state: State) -> bool:
    """A member without etcd cannot see the cluster, so it assumes the automatic start."""
    if self_record.is_capable(state.host, state.spec):
        return state.cluster.stage is Stage.FORMED
    return not has_too_few_members(state.node)


class JoinSteps(Struct, frozen=True):
    """The steps that etcd adds to this node's join (keel.mesh.lifecycle.joiner.EtcdSteps)."""

    host: Host
    spec: Spec
    token: Token

    def enrolment(self, identity: store.Identity) -> bytes | None:
        return enrolment(self.host, self.spec, self.token, identity)

    def before_confirmation(self, node: Node, part: EtcdPart) -> None:
        before_confirmation(self.host, self.spec, node, part)


def enrolment(host: Host, spec: Spec, token: Token, identity: store.Identity) -> bytes | None:
    """Return the certificate request for a join, or None if this node cannot run etcd.

    The fingerprint of the root from the token is stored beside the pending key, because the
    certificate may come from a member other than the inviter.
    """
    if not self_record.is_capable(host, spec):
        return None
    if store.load(host) is None:
        key = files.make_key(host, host.paths.pending_etcd_key(token.mesh))
        if token.root is not None:
            host.files.write(host.paths.pending_etcd_root(token.mesh), token.root.encode())
    else:
        _, key = files.request_key(host)
    return save_received.enrolment(host, token.mesh, identity.signing, key)


def before_confirmation(host: Host, spec: Spec, node: Node, part: EtcdPart) -> None:
    """Store the grant and prepare etcd for a bootstrap. `after_join` reports any error."""
    if part.grant is None or not self_record.is_capable(host, spec):
        return
    with contextlib.suppress(KeelError):
        _store_grant(host, node, part.grant)
        with host.locks.hold(host.paths.tend_lock, what="the etcd state"):
            local_etcd.reconcile(host, node)


def after_join(host: Host, spec: Spec, joined: Joined) -> tuple[str, ...]:
    """Run `finish_join`, and return a sentence for each step that waits or has failed."""
    if not self_record.is_capable(host, spec):
        return ()
    notes = finish_join(host, joined).notes
    if not notes and joined.etcd.note is not None:
        return (joined.etcd.note,)
    return notes


def finish_join(host: Host, joined: Joined) -> JoinOutcome:
    """Store the inviter's grant and cluster record, and run a tend. Never raises (H1).

    Call this only on a node that can run etcd.
    """
    errors: tuple[str, ...] = ()
    try:
        _store_answer(host, joined)
    except KeelError as error:  # the tend requests the grant again
        errors = (error.summary(),)
    try:
        results = tend.tend(host)
    except LockHeld:
        return JoinOutcome(errors=errors, busy=tend.ALREADY_RUNNING)
    except KeelError as error:
        return JoinOutcome(errors=(*errors, error.summary()))
    unfinished = (step for step in results if step.result in (Result.WAITING, Result.FAILED))
    return JoinOutcome(errors=errors, unfinished=tuple(unfinished))


def _store_answer(host: Host, joined: Joined) -> None:
    part = joined.etcd
    if part.grant is None:
        return
    _store_grant(host, joined.node, part.grant)
    with store.locked(host):
        # The signer may already have sent a newer record of the same bootstrap.
        idle = files.load_cluster(host).stage is Stage.IDLE
        if part.cluster_record is not None and idle:
            save_received.store_record(host, joined.node, part.cluster_record)


def _store_grant(host: Host, node: Node, raw: bytes) -> None:
    grant = codec.loads(Grant, raw, max_bytes=crls.MAX_CRL_BYTES)
    with store.locked(host):
        save_received.store_grant(host, node, grant, trusted=True)
