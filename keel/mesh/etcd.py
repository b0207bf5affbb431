"""Where the etcd cluster meets the mesh: what create, invite and join do about etcd, and its doors.

No flow of the mesh knows the etcd cluster's modules, and none fails because of them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from keel import codec
from keel.errors import KeelError, LockHeld
from keel.mesh.etcdca import enrol, signing
from keel.mesh.etcdconf import localetcd
from keel.mesh.etcdmsg import Grant, savereceived
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Stage, files, reservationfile
from keel.mesh.etcdstate.signer import signer_member, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.handlers import etcd
from keel.mesh.handlers.dispatch import Doors
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import EtcdHint, Token
from keel.mesh.lifecycle.inviter import EtcdWords
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.node import selfrecord, store
from keel.mesh.node.store import Node
from keel.mesh.reconcile import tend
from keel.outcome import Result
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import Capability

JOIN = "join"
"""Whose failures the release before kept in failures.json; other programs know them by it."""
LoadSpec = Callable[[], Spec]


def doors() -> Doors:
    """Who acts on what the channel is asked about etcd."""
    return Doors(etcd=etcd.kinds())


def after_create(host: Host, spec: Spec, node: Node) -> tuple[str, ...]:
    """On a capable founder the mesh's etcd root, and its own credentials. Whoever types
    create on a member, or where another holds the root, gets none of its own; nor does a founder
    that became capable later and has company: there may be more to agree on."""
    genesis = node.roster.founding.genesis
    if selfrecord.own_capability(host, spec) is not Capability.ETCD or node.key != genesis.ed25519:
        return ()
    if (
        signer_of(State(host, node)) not in (None, node.key)
        or reservationfile.load(host) is not None
    ):
        return ()
    if genesis.capability is not Capability.ETCD and len(node.view.members) > 1:
        return ()
    before = files.load_intermediate(host)
    with store.locked(host, "the mesh"):
        signing.make_root(host, node)
        statement = files.load_signer_statement(host) or b""
        node, _ = store.merge_held(host, store.require(host), (statement,))
    enrol.grant_oneself(host, node)
    return () if before else ("etcd/root g1 created",)


def words(host: Host, node: Node) -> EtcdWords:
    """What a new token says of the etcd cluster; from this node's disk alone."""
    member = signer_member(State(host, node))
    roots = files.load_roots(host)
    root = certs.fingerprint(roots[0]) if roots else None
    return EtcdWords(hint=_hint(host, node), root=root, holder=member.name if member else None)


def _hint(host: Host, node: Node) -> EtcdHint:
    if State(host).authority is None:
        return EtcdHint.NONE if signer_of(State(host, node)) is None else EtcdHint.WAITING
    if files.load_bootstrap_log(host).formed is not None:
        return EtcdHint.RUNNING
    ledger = files.load_ledger(host)
    ready = [
        member
        for member in node.view.members
        if member.key != node.key
        and member.capability is Capability.ETCD
        and live_grant(ledger, member.key) is not None
    ]
    return EtcdHint.FORMS if len(ready) == 1 else EtcdHint.WAITING


def enrolment(host: Host, spec: Spec, token: Token, identity: store.Identity) -> bytes | None:
    """What a join request carries for the signer: only a capable node's. Its key waits with
    the joiner's other keys until the join is granted, and so does the root that the token names:
    whoever grants may be another than the inviter."""
    if selfrecord.own_capability(host, spec) is not Capability.ETCD:
        return None
    if store.load(host) is None:
        key = files.make_key(host, host.paths.pending_etcd_key(token.mesh))
        if token.root is not None:
            host.files.write(host.paths.pending_etcd_root(token.mesh), token.root.encode())
    else:
        _, key = files.request_key(host)
    return savereceived.enrolment(host, token.mesh, identity.signing, key)


def before_confirmation(
    host: Host,
    load_spec: LoadSpec,
    enable_spec: object,  # noqa: ARG001  # other programs pass it
    node: Node,
    part: EtcdPart,
) -> None:
    """Take the grant that came with the answer, and do ahead what a bootstrap would wait for. Never
    fails: what went wrong is met again, and told, by after_join."""
    if part.grant is None or selfrecord.own_capability(host, load_spec()) is not Capability.ETCD:
        return
    with contextlib.suppress(KeelError):
        _take_grant(host, node, part.grant)
        with host.locks.hold(host.paths.tend_lock, what="the tend"):
            localetcd.reconcile(host, node)


def after_join(
    host: Host,
    load_spec: LoadSpec,
    enable_spec: object,  # noqa: ARG001  # other programs pass it
    joined: Joined,
) -> tuple[str, ...]:
    """Take what the answer brought for etcd and start with it; what is awaited or went wrong, in
    words. Never fails: the timer goes on."""
    if selfrecord.own_capability(host, load_spec()) is not Capability.ETCD:
        return ()
    said: list[str] = []
    try:
        _take(host, joined)
    except KeelError as error:  # the pass asks again, and keeps what still fails then
        said.append(error.summary())
    try:
        duties = tend.tend(host)
    except LockHeld:
        return (*said, tend.BESIDE_ANOTHER)
    except KeelError as error:
        return (*said, error.summary())
    said += [duty.text for duty in duties if duty.result in (Result.WAITING, Result.FAILED)]
    if not said and joined.etcd.note is not None:  # the inviter's word, when this node has none
        return (joined.etcd.note,)
    return tuple(said)


def _take(host: Host, joined: Joined) -> None:
    part = joined.etcd
    if part.grant is None:
        return
    _take_grant(host, joined.node, part.grant)
    with store.locked(host, "the mesh"):
        # The signer may have sent a newer record of the same bootstrap meanwhile.
        idle = files.load_cluster(host).stage is Stage.IDLE
        if part.cluster_record is not None and idle:
            savereceived.store_record(host, joined.node, part.cluster_record)


def _take_grant(host: Host, node: Node, raw: bytes) -> None:
    grant = codec.loads(Grant, raw, max_bytes=files.MAX_CRL_BYTES)
    with store.locked(host, "the mesh"):
        savereceived.store_grant(host, node, grant, trusted=True)
