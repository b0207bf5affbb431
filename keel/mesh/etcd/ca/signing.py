"""The signer's work: makes roots, grants intermediates, signs its statement."""

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from datetime import datetime
from ipaddress import IPv6Address

from keel.errors import Refused
from keel.mesh import etcdpki
from keel.mesh.etcdmsg import KIND_ENROLMENT, Enrolment, Grant, seal_by_root
from keel.mesh.etcdmsg.verifygrants import ASK_AGAIN, open_request, rejected_as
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
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import claimed_members
from keel.mesh.membership import branches, records
from keel.mesh.node import clock_check, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import MeshId, SigningKey

MAX_UNEXPIRED = 16  # intermediates per member, so that none can flood the ledger and the CRL
MAX_OF_BRANCH = 160  # the same for a member together with all nodes that joined through it


def publish_first_root(host: Host) -> Node:
    """Make the first root, an empty CRL and the signer's statement, where they are missing. Hold
    the lock, so that nobody sees the root without its roster record."""
    node = store.require(host)
    files.prepare(host)
    check_first_key(State(host, node))  # a lost root is not made again: nobody would trust it
    make_generation(host, node, 1)
    authority = require_authority(host)
    if files.load_crl(host) is None:
        host.files.write(
            host.paths.etcd_crl, crls.new_crl(authority, (), number=1, now=host.clock.now())
        )
    if files.load_statement_envelope(host) is None:
        named = records.Generation(number=1, root=certs.fingerprint(authority.certificate))
        host.files.write(host.paths.signer_statement, sign_statement(node, authority, 1, (named,)))
    return store.merge_locked(host, node, (files.load_statement_envelope(host) or b"",))[0]


def check_first_key(state: State) -> None:
    """Refuse if this node is the signer and has lost the first root's key."""
    if signer.verified_signer(state) == state.node.key and state.authority is None:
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
    """Make the root of that number, unless it exists."""
    directory = host.paths.generation(number)
    key = files.make_key(host, directory / "root.key", algorithm)
    if existing := files.load_generation(host, number):
        return existing
    clock_check.refuse_wrong_clock(host)
    serial, now = host.random.bytes(etcdpki.SERIAL_BYTES), host.clock.now()
    root = etcdpki.new_root(node.mesh, Generation(number=number), key=key, serial=serial, now=now)
    host.files.write(directory / "root.pem", certs.pem(root))
    return Authority(certificate=root, key=key)


def require_authority(host: Host) -> Authority:
    """The signing root. Refused on any node but the signer."""
    state = State(host)
    if state.authority is None:
        remedy = "`keel mesh etcd signer` says who does"
        if member := signer.signer_member(state):
            remedy = f"type the same on {member.display}, the signer"
        raise Refused("not-the-holder", "this node does not hold the etcd root", remedy)
    return state.authority


def require_signer(host: Host, *, restored: bool = False) -> Authority:
    """The signing root, if this node may sign now. With `restored`, the caller has already asked
    the members what a stale disk missed."""
    authority = require_authority(host)
    refuse_unready(host, restored=restored)
    return authority


def refuse_unready(host: Host, *, restored: bool = False) -> None:
    clock_check.refuse_wrong_clock(host)
    if files.load_restored(host) is not None and not restored:
        raise Refused(
            "holder-restored",
            "this signer is new, or its disk was put back: it asks members first what was signed",
            "see that more than half of the other capable members answer; `keel mesh etcd tend`",
        )


def grant(host: Host, node: Node, raw: bytes) -> Grant:
    """Answer an enrolment. The same key gets the same intermediate again. Hold the lock."""
    authority = require_signer(host)
    ledger, now = files.load_ledger(host), host.clock.now()
    claims = claimed_members(load_invites(host), now)
    admitted = {member.key: member.address for member in node.view.members}
    admitted |= {claim.ed25519: address for address, claim in claims.items()}
    enrolment, request = check_enrolment(
        raw, mesh=node.mesh, admitted=admitted, removed=node.view.removed, ledger=ledger, now=now
    )
    address, key = enrolment.address, enrolment.ed25519
    line, generation = live_grant(ledger, key), certs.generation_of(authority.certificate)
    if line is None or (line.csr_key, line.generation) != (request.key, generation):
        _refuse_full_branch(node, key, ledger, now)
        number, serial = 1 + len(granted_to(ledger, key)), host.random.bytes(etcdpki.SERIAL_BYTES)
        certificate = etcdpki.sign_intermediate(
            authority, request.der, address=address, number=number, serial=serial, now=now
        )
        line = line_of(Event.GRANTED, certificate, address, key, now)
        files.append_grant(host, line)
    assert line.intermediate is not None  # noqa: S101  # GrantLine checks it
    return Grant(
        mesh=node.mesh,
        address=address,
        ed25519=key,
        intermediate=line.intermediate,
        roots=trusted_ders(host, authority),
        crl=files.load_crl(host) or b"",
        holder=files.load_statement_envelope(host) or b"",
    )


def check_enrolment(
    raw: bytes,
    *,
    mesh: MeshId,
    admitted: Mapping[SigningKey, IPv6Address],
    removed: Container[SigningKey],
    ledger: Ledger,
    now: datetime,
) -> tuple[Enrolment, Request]:
    """`admitted` holds the members, and the joiners with an open claim."""
    enrolment = open_request(Enrolment, KIND_ENROLMENT, raw, mesh)
    key = enrolment.ed25519
    if key in removed:
        raise Refused(
            "enrolment-removed",
            "the enrolment is a removed member's",
            "invite the node again with `keel mesh invite`; it joins with new keys",
        )
    if key not in admitted:
        raise Refused(
            "enrolment-not-admitted",
            "no chain of admissions leads to the enrolment's signer",
            "run `keel mesh sync` here and on the node that admitted it",
        )
    if admitted[key] != enrolment.address:
        raise Refused(
            "enrolment-address", "the enrolment is for an address that is not its own", ASK_AGAIN
        )
    with rejected_as("enrolment-request", ASK_AGAIN):
        request = check_request(enrolment.csr)
    if owner_of(ledger, request.key) not in (None, enrolment.address):
        raise Refused(
            "enrolment-key-reused",
            "the request's key was granted to another address before",
            "the node was copied from another: `keel mesh leave` there, then join it again",
        )
    grants = granted_to(ledger, key)
    unexpired = [line.csr_key for line in grants if line.not_after and line.not_after > now]
    if request.key not in unexpired and len(unexpired) >= MAX_UNEXPIRED:
        raise Refused(
            "enrolment-too-many",
            f"{len(unexpired)} intermediates that were granted to this node have not ended yet",
            "`keel mesh leave` there, then join it again with a new invite: it gets new keys",
        )
    return enrolment, request


def _refuse_full_branch(node: Node, key: SigningKey, ledger: Ledger, now: datetime) -> None:
    unexpired = [
        line
        for line in ledger.lines
        if line.event is Event.GRANTED and line.not_after and line.not_after > now
    ]
    if head := full_branch(node, key, unexpired, MAX_OF_BRANCH):
        raise Refused(
            "enrolment-too-many",
            f"{node.name_of(head)} and the nodes that joined through that member have"
            f" {MAX_OF_BRANCH} unexpired intermediate certificates, which is the limit",
            "check in `keel mesh status` that you know every member. Then run `keel mesh invite`"
            f" on {node.name}, and join {node.name_of(key)} again with that token",
        )


def full_branch(
    node: Node, key: SigningKey, lines: Iterable[GrantLine], limit: int
) -> SigningKey | None:
    """Return the head of the member's branch if `limit` or more of `lines` belong to that branch.

    A member that is in several branches needs room in only one of them.
    """
    founder = node.roster.founding.genesis.ed25519
    entries = node.roster.entries.values()
    admissions = [entry for entry in entries if entry.kind == records.ADMISSION]
    heads = branches.heads(node.roster.distance, admissions, trunk=(founder, node.key))
    counts = Counter(head for line in lines for head in heads.get(line.ed25519, ()))
    own = heads.get(key)
    if own and all(counts[head] >= limit for head in own):
        return min(own)
    return None


def trusted_ders(host: Host, authority: Authority) -> tuple[bytes, ...]:
    record = files.load_signing_record(host)
    return (certs.der(authority.certificate),) if record is None else record.roots


def sign_statement(
    node: Node, root: Authority, epoch: int, named: tuple[records.Generation, ...]
) -> bytes:
    """The statement that this node is the signer."""
    body = records.SignerRecord(mesh=node.mesh, ed25519=node.key, epoch=epoch, generations=named)
    return seal_by_root(records.HOLDER, body, root, member=node.identity.signing)
