"""The signer's acts: makes the root, grants intermediates, signs statements and records.

(H1) The root's key is made once a generation, on this node. It leaves it for the next signer
     (keel.mesh.etcdca.signermove) or in an encrypted file (keel.mesh.etcdca.signerexport) alone.
(H2) A grant is in the ledger, fsynced, before it leaves; the same request gets the same one again.
(H3) Whatever is signed passes keel's own profile before it is used.
(H4) Nothing is signed for the cluster while this node's clock differs from most members'.
(H5) Nothing is signed by a signer whose disk was put back before it asked its members.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from datetime import datetime
from ipaddress import IPv6Address

from keel.errors import BadSignature, BadValue, PkiRejected, Refused
from keel.mesh import etcdpki
from keel.mesh.etcdmsg import (
    KIND_CLUSTER,
    KIND_ENROLMENT,
    Enrolment,
    Grant,
    new_record,
    seal_by_root,
)
from keel.mesh.etcdmsg.verifygrants import ASK_AGAIN, envelope_of
from keel.mesh.etcdpki import Request, certs, check_request, crls
from keel.mesh.etcdpki.certs import Algorithm, Authority, Generation
from keel.mesh.etcdpki.ledger import (
    Event,
    GrantLine,
    Ledger,
    granted_to,
    line_of,
    live_grant,
    owner_of,
)
from keel.mesh.etcdstate import RecordState, files, signer
from keel.mesh.etcdstate.bootstraps import BootstrapAttempt
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invitestate import claimed_members
from keel.mesh.membership import dsse, records
from keel.mesh.node import store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import EtcdMemberId, MeshId, SigningKey


def make_root(host: Host, node: Node) -> None:
    """Generation 1 with its empty CRL and the signer's statement; already so is fine."""
    files.prepare(host)
    expect_key(State(host, node))  # one that was lost is not made anew: nobody would trust it
    make_generation(host, node, 1)
    authority = require_authority(host)
    if files.load_crl(host) is None:
        files.save_crl(host, crls.new_crl(authority, (), number=1, now=host.clock.now()))
    if files.load_signer_statement(host) is None:
        named = records.Generation(number=1, root=certs.fingerprint(authority.certificate))
        statement = signer_statement(node, authority, epoch=1, generations=(named,))
        files.save_signer_statement(host, statement)


def expect_key(state: State) -> None:
    """Refused where this node is the signer, and the key of the first root was lost."""
    if signer.obeyed(state) == state.node.key and state.authority is None:
        raise key_missing(1)


def key_missing(number: int) -> Refused:
    return Refused(
        "signer-key-missing",
        f"this node is to sign with root g{number}, and its key is not here",
        "`keel mesh etcd signer move` again where the last signer was, if this one was moved; else"
        " put /var/lib/keel/etcd/roots back from a backup",
    )


def make_generation(
    host: Host, node: Node, number: int, algorithm: Algorithm = Algorithm.P256
) -> Authority:
    """The root of that number, which nobody trusts yet; made unless it is there."""
    place = host.paths.generation(number)
    key = files.make_key(host, place / "root.key", algorithm)
    found = files.load_generation(host, number)
    if found is not None:
        return found
    refuse_wrong_clock(host)
    root = etcdpki.new_root(
        node.mesh,
        Generation(number=number),
        key=key,
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=host.clock.now(),
    )
    host.files.write(place / "root.pem", certs.pem(root))
    return Authority(certificate=root, key=key)


def require_authority(host: Host) -> Authority:
    """The signing root; Refused on any node but the signer."""
    found = State(host).authority
    if found is None:
        there = signer.signer_member(State(host, store.require(host)))
        raise Refused(
            "not-the-holder",
            "this node does not hold the etcd root",
            f"type the same on {there.display}, the signer"
            if there
            else "`keel mesh etcd signer` says who does",
        )
    return found


def require_signer(host: Host, *, restored: bool = False) -> Authority:
    """The signing root of a signer that may sign now; Refused with a wrong clock (H4), or while it
    knows less than its members (H5); `restored`: it has asked them."""
    authority = require_authority(host)
    refuse_unready(host, restored=restored)
    return authority


def refuse_unready(host: Host, *, restored: bool = False) -> None:
    """The same of a signer whose key may be lost."""
    refuse_wrong_clock(host)
    if files.load_restored(host) is not None and not restored:
        raise Refused(
            "holder-restored",
            "this signer is new, or its disk was put back: it asks members first what was signed",
            "see that more than half of the other capable members answer; `keel mesh etcd tend`",
        )


def require_program_signer(host: Host) -> Authority:
    """The root that signs programs' certificates: the new one, as soon as all members trust it;
    Refused as require_signer."""
    authority, record = require_signer(host), files.load_signing_record(host)
    other = None if record is None or record.programs is None else record.programs
    return authority if other is None else files.load_generation(host, other) or authority


def grant(host: Host, node: Node, raw: bytes) -> Grant:
    """The grant for an enrolment of a member, or of who has an open claim, new or as it was given
    before; Refused by check_enrolment's rules. Hold the lock."""
    authority = require_signer(host)
    ledger, now = files.load_ledger(host), host.clock.now()
    claims = claimed_members(load_invites(host), now)
    admitted = {one.key: one.address for one in node.view.members}
    admitted |= {claim.ed25519: address for address, claim in claims.items()}
    removed = node.view.removed
    wanted, request = check_enrolment(
        raw, mesh=node.mesh, admitted=admitted, removed=removed, ledger=ledger, now=now
    )
    line = live_grant(ledger, wanted.ed25519)
    generation = certs.generation_of(authority.certificate)
    if line is None or (line.csr_key, line.generation) != (request.key, generation):
        line = _sign(host, authority, wanted, request)
        files.append_grant(host, line)
    assert line.intermediate is not None  # noqa: S101  # GrantLine's own rule for a grant
    return Grant(
        mesh=node.mesh,
        address=wanted.address,
        ed25519=wanted.ed25519,
        intermediate=line.intermediate,
        roots=_bundle(host, authority),
        crl=files.load_crl(host) or b"",
        holder=files.load_signer_statement(host) or b"",
    )


MAX_UNEXPIRED = 16
"""Of one node's intermediates, revoked ones included: a year has one or two. More would be somebody
who fills the signer's ledger, and then the CRL."""


def check_enrolment(
    raw: bytes,
    *,
    mesh: MeshId,
    admitted: Mapping[SigningKey, IPv6Address],
    removed: Container[SigningKey],
    ledger: Ledger,
    now: datetime,
) -> tuple[Enrolment, Request]:
    """May the signer sign this? `admitted`: every key with a chain of admissions to the genesis, or
    with an open claim, and its address. In order: 1 enrolment-malformed, 2 enrolment-signature (by
    the member it names), 3 enrolment-other-mesh, 4 enrolment-removed, 5 enrolment-not-admitted,
    6 enrolment-address, 7 enrolment-request (the request's own form and signature),
    8 enrolment-key-reused, 9 enrolment-too-many (for new keys only)."""
    envelope = envelope_of(KIND_ENROLMENT, raw)
    signers = dsse.signers(envelope)
    if len(signers) != 1:
        raise Refused("enrolment-malformed", "one member signs an enrolment", ASK_AGAIN)
    (signer,) = signers
    try:
        enrolment = dsse.open_as(Enrolment, envelope, KIND_ENROLMENT, signer)
    except BadSignature as error:
        raise Refused("enrolment-signature", error.summary(), ASK_AGAIN) from error
    except BadValue as error:
        raise Refused("enrolment-malformed", error.summary(), ASK_AGAIN) from error
    if enrolment.ed25519 != signer:  # 2
        raise Refused("enrolment-signature", "the enrolment names another signer", ASK_AGAIN)
    if enrolment.mesh != mesh:  # 3
        raise Refused("enrolment-other-mesh", "the enrolment is for another mesh", ASK_AGAIN)
    if signer in removed:  # 4
        raise Refused(
            "enrolment-removed",
            "the enrolment is a removed member's",
            "invite the node again with `keel mesh invite`; it joins with new keys",
        )
    if signer not in admitted:  # 5
        raise Refused(
            "enrolment-not-admitted",
            "no chain of admissions leads to the enrolment's signer",
            "run `keel mesh sync` here and on the node that admitted it",
        )
    if admitted[signer] != enrolment.address:  # 6
        raise Refused(
            "enrolment-address", "the enrolment is for an address that is not its own", ASK_AGAIN
        )
    try:
        request = check_request(enrolment.csr)
    except PkiRejected as error:  # 7
        raise Refused("enrolment-request", error.summary(), ASK_AGAIN) from error
    if owner_of(ledger, request.key) not in (None, enrolment.address):  # 8
        raise Refused(
            "enrolment-key-reused",
            "the request's key was granted to another address before",
            "the node was copied from another: `keel mesh leave` there, then join it again",
        )
    unexpired = [
        line.csr_key
        for line in granted_to(ledger, signer)
        if line.not_after is not None and line.not_after > now
    ]
    if request.key not in unexpired and len(unexpired) >= MAX_UNEXPIRED:  # 9
        raise Refused(
            "enrolment-too-many",
            f"{len(unexpired)} intermediates that were granted to this node have not ended yet",
            "`keel mesh leave` there, then join it again with a new invite: it gets new keys",
        )
    return enrolment, request


def sign_record(
    host: Host,
    node: Node,
    formation: BootstrapAttempt,
    *,
    epoch: int,
    state: RecordState,
    members: tuple[IPv6Address, ...] | None = None,
    replaces: EtcdMemberId | None = None,
) -> bytes:
    """The cluster record of a formation, under an epoch that the book has used for it already.
    `members`: those that etcd lists, when they are not the bootstrap's any more."""
    authority = require_signer(host)
    roots = [certs.parse_certificate(one) for one in _bundle(host, authority)]
    crl = crls.read_crl(files.load_crl(host) or b"", roots)
    record = new_record(
        formation,
        mesh=node.mesh,
        epoch=epoch,
        nonce=formation.nonce,
        state=state,
        members=members or tuple(one.address for one in formation.members),
        root=certs.fingerprint(authority.certificate),
        crl_number=crl.number,
        holder=files.load_signer_statement(host) or b"",
        now=host.clock.now().replace(microsecond=0),
        replaces=replaces,
    )
    return seal_by_root(KIND_CLUSTER, record, authority)


def _sign(host: Host, authority: Authority, wanted: Enrolment, request: Request) -> GrantLine:
    now = host.clock.now()
    number = 1 + sum(
        1
        for line in files.load_ledger(host).lines
        if line.event is Event.GRANTED and line.address == wanted.address
    )
    certificate = etcdpki.sign_intermediate(
        authority,
        request.der,
        address=wanted.address,
        number=number,
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=now,
    )
    return line_of(Event.GRANTED, certificate, wanted.address, wanted.ed25519, now)


def _bundle(host: Host, authority: Authority) -> tuple[bytes, ...]:
    """Every root that members trust (DER, the newest first): all go with whatever is given."""
    record = files.load_signing_record(host)
    return (certs.der(authority.certificate),) if record is None else record.roots


def signer_statement(
    node: Node,
    authority: Authority,
    *,
    epoch: int,
    generations: tuple[records.Generation, ...],
) -> bytes:
    """That this node signs."""
    body = records.SignerRecord(
        mesh=node.mesh, ed25519=node.key, epoch=epoch, generations=generations
    )
    return seal_by_root(records.HOLDER, body, authority, member=node.identity.signing)
