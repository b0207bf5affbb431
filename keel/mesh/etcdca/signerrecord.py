"""The record that decides: which node signs for etcd, with which root, and which roots are trusted.

A mesh whose root was never replaced and whose signer never moved has none: the first root signs, on
the node that made it.

(R1) It is on the signer's disk before it travels, and counts from then on. Its epoch only grows.
(R2) Believed is what names its own signing root and carries that root's signature, if it comes from
     the member whom this node obeys, or if that root is trusted here. A member that was removed
     says nothing any more; in its place also a trust root of this node is believed, with whatever
     root it made (keel.mesh.etcdca.signerexport).
(R3) The bundle on disk is the record's at once. Whoever still had something of a root that went was
     away while it was replaced: nobody believes that any more, and it is had again.
(R4) Who is told of another signer signs nothing, whatever keys lie here (State.authority).
"""

from __future__ import annotations

from cryptography import x509

from keel.errors import Internal, PkiRejected, Refused
from keel.mesh.etcdca import signerstate, signing
from keel.mesh.etcdca.signerstate import SignerState
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.membership.records import SIGNING, Direction, SignerRecord, SigningRecord
from keel.mesh.membership.truststore import may_ask
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing
from keel.ports import Host
from keel.types import Fingerprint
from keel.unitnames import SYNC_UNIT

NAME = "signer"


def decide(
    host: Host,
    node: Node,
    *,
    signs: int,
    roots: tuple[x509.Certificate, ...],
    direction: Direction = Direction.FORWARD,
    programs: int | None = None,
) -> None:
    """From now on this node signs, with the root of that generation, whose key is here, and these
    roots are trusted. `follow` tells the others. Hold the lock."""
    authority = files.load_generation(host, signs)
    if authority is None or authority.certificate not in roots:
        raise Internal(f"root g{signs} is not to sign here")
    raw = draft(host, node, authority, roots=roots, direction=direction, programs=programs)
    files.save_signing_record(host, raw)


def draft(
    host: Host,
    node: Node,
    authority: Authority,
    *,
    roots: tuple[x509.Certificate, ...],
    direction: Direction = Direction.FORWARD,
    programs: int | None = None,
) -> bytes:
    """The signed record by which this node would sign; it binds nobody yet."""
    record = SigningRecord(
        mesh=node.mesh,
        ed25519=node.key,
        epoch=next_epoch(host, node),
        roots=tuple(certs.der(one) for one in roots),
        signs=certs.generation_of(authority.certificate),
        direction=direction,
        time=host.clock.now(),
        programs=programs,
    )
    return seal_by_root(SIGNING, record, authority, member=node.identity.signing)


def next_epoch(host: Host, node: Node) -> int:
    """Of the next record, above all that are known here."""
    return 1 + max(signer.held_epoch(State(host)), *(body.epoch for body, _ in _told(node)), 0)


def sign_on(host: Host, node: Node, state: SignerState) -> bytes:
    """The record by which this node would sign with these files, in place of who signs now: as that
    one's goes on, or back where the newer root's key is lost. Refused as by `to_sign_with`."""
    authority, roots = to_sign_with(host, state), trusted(host)
    record = files.load_signing_record(host)
    newest = signerstate.authority_of(state, certs.generation_of(roots[0]))
    direction = Direction.FORWARD if record is None else record.direction
    return draft(
        host,
        node,
        authority,
        roots=roots,
        direction=direction if newest else Direction.BACK,
        programs=record.programs if record and newest else None,
    )


def trusted(host: Host) -> tuple[x509.Certificate, ...]:
    """The roots that all members are to trust, as far as this node knows."""
    record = files.load_signing_record(host)
    return files.load_roots(host) if record is None else signer.roots(record)


def to_sign_with(host: Host, state: SignerState) -> Authority:
    """With which root this node would sign on, had it these files: the one that signs now, else
    an older one that is trusted; a newer one may not be known to every etcd yet. Refused
    (signer-state) when the key of none is among them."""
    record = files.load_signing_record(host)
    signs = 1 if record is None else record.signs
    numbered = {certs.generation_of(root): root for root in trusted(host)}  # the newest first
    for number in (one for one in numbered if one <= signs):
        found = signerstate.authority_of(state, number)
        if found is not None and found.certificate == numbered[number]:
            return found
    raise Refused(
        "signer-state",
        "these files have the key of no root that is trusted here: they are another mesh's, or"
        " older than the root",
        "look for a newer export, or for the signer's disk",
    )


def check(state: State) -> StepResult:
    """The tend's step: `follow`, unless this node has followed the newest record already."""
    host, node, record = state.host, state.node, state.signing_record
    if newer(state) is not None or host.files.exists(host.paths.signer_state):
        return follow(host)
    if record is None:
        signing.expect_key(state)
        return _unchanged(record)
    published = [entry.body for entry in node.roster.entries.values()]
    if record not in published or state.roots != signer.roots(record):
        return follow(host)
    if record.ed25519 == node.key:
        statement = state.statement if state.statement in published else None
        if state.authority is None or statement is None or statement.epoch < record.epoch:
            return follow(host)
    return _unchanged(record)


def _unchanged(record: SigningRecord | None) -> StepResult:
    if record is None:
        return nothing(NAME, "the first root signs, where it was made")
    return nothing(NAME, f"root g{record.signs} signs by record {record.epoch}")


def follow(host: Host) -> StepResult:
    """Take the newest record that is believed (R2); on the signer also tell its own; and bring the
    trusted roots to what it says (R3)."""
    with store.locked(host, "the mesh"):
        node = store.require(host)
        taken = newer(State(host, node))
        if taken is not None:
            files.save_signing_record(host, taken)
        record = files.load_signing_record(host)
        if record is None or record.ed25519 != node.key:
            signerstate.forget(host)
        if record is None:
            signing.expect_key(State(host, node))
            return _unchanged(record)
        tells = [files.load_signing_envelope(host) or b""]  # also one that came by itself
        if record.ed25519 == node.key:
            signerstate.lay(host)
            tells.append(_statement(host, node, record))
        told = bool(store.merge_held(host, node, tells)[1].added)
        roots, held = signer.roots(record), files.load_roots(host)
        if held and held != roots:
            files.save_roots(host, roots)
    if told:
        host.units.start(SYNC_UNIT, block=False)
    if told or taken is not None:
        return done(NAME, f"root g{record.signs} signs by record {record.epoch}", is_open=True)
    return _unchanged(record)


def newest_told(host: Host, node: Node) -> bytes | None:
    """The roster's newest that a root signed which is trusted here: in place of a damaged one."""
    trusted = bundle.fingerprints(files.load_roots(host))
    signed = [raw for body, raw in _told(node) if signing_root(body, raw) in trusted]
    return signed[-1] if signed else None


def _told(node: Node) -> list[tuple[SigningRecord, bytes]]:
    """The roster's records of live members, the newest last."""
    found = [
        (one.body, one.raw)
        for one in node.roster.entries.values()
        if isinstance(one.body, SigningRecord) and node.view.by_key(one.signer) is not None
    ]
    return sorted(found, key=lambda pair: (pair[0].epoch, pair[0].ed25519))


def newer(state: State) -> bytes | None:
    """The last record of the roster that this node believes, each by what the one before it says;
    None while that is its own already."""
    node = state.node
    record = state.signing_record
    epoch, obeyed = signer.held_epoch(state), signer.obeyed(state)
    trusted = bundle.fingerprints(state.roots)
    found = None
    for body, raw in _told(node):
        # a grant or a cluster record may have brought the statement of that epoch before
        lacks = record is None or record.epoch < epoch
        same = body.epoch == epoch and lacks and body.ed25519 == obeyed
        if not (same or body.epoch > epoch):
            continue
        signed = signing_root(body, raw)
        if signed is None:
            continue
        wanted = obeyed in node.view.removed and may_ask(node.trust, body.ed25519)
        if body.ed25519 != obeyed and signed not in trusted and not wanted:
            continue
        found, record, epoch, obeyed = raw, body, body.epoch, body.ed25519
        trusted = frozenset(one.root for one in signer.generations(body))
    return found


def signing_root(body: SigningRecord, raw: bytes) -> Fingerprint | None:
    """The root that the record names as signing, once it is proven to have signed this."""
    try:
        roots = signer.roots(body)
    except PkiRejected:
        return None
    envelope = dsse.decode(raw, max_bytes=len(raw))
    for root in roots:
        if certs.generation_of(root) == body.signs and certs.mesh_of(root) == body.mesh:
            signatures = [value for _, value in dsse.root_signatures(envelope)]
            message = dsse.message(envelope)
            if any(certs.verify_root_signature(root, message, one) for one in signatures):
                return certs.fingerprint(root)
    return None


def _statement(host: Host, node: Node, record: SigningRecord) -> bytes:
    """What members without this signer's record go by."""
    found = State(host).authority
    if found is None:
        raise signing.key_missing(record.signs)
    statement = files.load_signer_statement(host)
    if statement is None or dsse.reopen(SignerRecord, statement).epoch < record.epoch:
        statement = signing.signer_statement(
            node, found, epoch=record.epoch, generations=signer.generations(record)
        )
        files.save_signer_statement(host, statement)
    return statement
