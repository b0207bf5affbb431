"""The signer creates roots, grants intermediate certificates, and signs its statement.

Invariants:
(S1) Once a signing record exists, only the node that the record names signs, whatever keys other
     nodes have. Before that, the signer is the node that has the first root's key. The one
     exception is `credentials --bundle`, which signs with the recovery key or an export.
(S2) The signer grants nothing while its clock differs from most members' clocks, or while it has to
     catch up with what was signed before (keel.mesh.etcd.signer.catch_up).
(S3) A grant is in the ledger before the grant is sent. So every grant can be revoked, and the same
     key gets the same grant again after a lost answer, as long as that grant is valid.
(S4) Only a member, or a node with an open claim on one of the signer's invites, gets a grant. The
     grant is for that node's own address. A removed key gets no grant.
(S5) The number of unexpired grants is limited for each member and for each branch of admissions,
     so that the ledger and the CRL stay small.
(S6) A signer that has lost the first root's key does not create that root again, because no member
     would trust the new key.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from datetime import datetime
from ipaddress import IPv6Address

from keel.mesh import etcdpki
from keel.mesh.etcdmsg import KIND_ENROLMENT, Enrolment, Grant, seal_by_root
from keel.mesh.etcdmsg.verify_grants import ASK_AGAIN, open_request, rejected_as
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
from keel.mesh.etcdstate.remedies import regain_root_key
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import claimed_members
from keel.mesh.membership import branches, records
from keel.mesh.node import clock_check, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.types import MeshId, SigningKey

MAX_UNEXPIRED = 16  # intermediate certificates per member (S5)
MAX_OF_BRANCH = 160  # the limit for a member together with all nodes that joined through it


def publish_first_root(host: Host) -> Node:
    """Create the first root, an empty CRL and the signer's statement, where they are missing.

    The caller holds the lock, so that no other process sees the root without its roster record.
    """
    node = store.require(host)
    files.prepare(host)
    check_first_key(State(host, node))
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
    """Refuse if this node is the signer and has lost the first root's key (S6)."""
    if signer.verified_signer(state) == state.node.key and state.authority is None:
        raise key_missing(state.node, 1)


def key_missing(node: Node, number: int) -> Refused:
    return Refused(
        rule_names.SIGNER_KEY_MISSING,
        f"{node.name} is the signer, but does not have the key of root g{number}",
        _get_key(node),
    )


def _get_key(node: Node) -> str:
    return (
        f"if the signer was just moved, run `keel mesh etcd signer move {node.name}` again on the"
        f" previous signer. Otherwise {regain_root_key(node)}"
    )


def make_generation(
    host: Host, node: Node, number: int, algorithm: Algorithm = Algorithm.P256
) -> Authority:
    """Create the root with this number, unless that root already exists."""
    directory = host.paths.generation(number)
    key = files.make_key(host, directory / "root.key", algorithm)
    if existing := files.load_generation(host, number):
        return existing
    clock_check.refuse_wrong_clock(host)
    serial = host.random.bytes(etcdpki.SERIAL_BYTES)
    now = host.clock.now()
    root = etcdpki.new_root(node.mesh, Generation(number=number), key=key, serial=serial, now=now)
    host.files.write(directory / "root.pem", certs.pem(root))
    return Authority(certificate=root, key=key)


def require_authority(host: Host) -> Authority:
    """Return the root that signs. Raises Refused on any node but the signer (S1)."""
    state = State(host)
    if state.authority is None:
        raise not_signing(state)
    return state.authority


def not_signing(state: State) -> Refused:
    """Return the refusal of a node that cannot sign. Another member may receive this text."""
    name = state.node.name
    member = signer.signer_member(state)
    if refusal := signer.lost_refusal(state):
        return Refused(rule_names.NOT_THE_SIGNER, refusal.summary(), refusal.advice)
    if member is None:
        remedy = (
            "run `keel mesh etcd signer` to find the signer, and run this command there. If the"
            " mesh has no signer yet, run `keel mesh etcd form`"
        )
        return Refused(rule_names.NOT_THE_SIGNER, f"{name} is not the signer", remedy)
    if member.key == state.node.key:
        text = f"{name} is the signer, but the root's key is not installed there"
        remedy = f"run `keel mesh etcd tend` on {name}"
        if signer.has_lost_key(state):
            remedy = _get_key(state.node)
        return Refused(rule_names.NOT_THE_SIGNER, text, remedy)
    text = f"{member.display} is the signer, not {name}"
    return Refused(rule_names.NOT_THE_SIGNER, text, f"run this command on {member.display}")


def require_signer(host: Host, *, restored: bool = False) -> Authority:
    """Return the root that signs, if this node may sign now (S1, S2).

    `restored` means that the caller has already caught up with the members.
    """
    authority = require_authority(host)
    refuse_unready(host, restored=restored)
    return authority


def refuse_unready(host: Host, *, restored: bool = False) -> None:
    """Refuse while the clock is wrong, or while the signer has to catch up (S2)."""
    clock_check.refuse_wrong_clock(host)
    if files.load_restored(host) is not None and not restored:
        raise Refused(
            rule_names.SIGNER_RESTORED,
            "the signer is new or was restored from a backup, and is still checking with the other"
            " members what was signed",
            "make sure that more than half of the other members that can run etcd are online, then"
            " run `keel mesh etcd tend` on the signer",
        )


def grant(host: Host, node: Node, raw: bytes) -> Grant:
    """Answer an enrolment with a grant (S3). The caller holds the lock."""
    authority = require_signer(host)
    ledger = files.load_ledger(host)
    now = host.clock.now()
    claims = claimed_members(load_invites(host), now)
    admitted = {member.key: member.address for member in node.view.members}
    admitted |= {claim.ed25519: address for address, claim in claims.items()}
    enrolment, request = check_enrolment(
        raw, mesh=node.mesh, admitted=admitted, removed=node.view.removed, ledger=ledger, now=now
    )
    address, key = enrolment.address, enrolment.ed25519
    line = live_grant(ledger, key)
    generation = certs.generation_of(authority.certificate)
    is_same = line and (line.csr_key, line.generation) == (request.key, generation)
    if line is None or not (is_same and _is_valid(line, now)):
        _refuse_full_branch(node, key, ledger, now)
        number = 1 + len(granted_to(ledger, key))
        serial = host.random.bytes(etcdpki.SERIAL_BYTES)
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


def _is_valid(line: GrantLine, now: datetime) -> bool:
    """The clock may have been wrong when the grant was signed."""
    certificate = certs.parse_certificate(line.intermediate or b"")
    return certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc


def check_enrolment(
    raw: bytes,
    *,
    mesh: MeshId,
    admitted: Mapping[SigningKey, IPv6Address],
    removed: Container[SigningKey],
    ledger: Ledger,
    now: datetime,
) -> tuple[Enrolment, Request]:
    """Verify an enrolment (S4, S5), and return it with its certificate request.

    `admitted` has the members, and the nodes with an open claim on an invite.
    """
    enrolment = open_request(Enrolment, KIND_ENROLMENT, raw, mesh)
    key = enrolment.ed25519
    if key in removed:
        raise Refused(
            "enrolment-removed",
            "the certificate request is from a member that was removed",
            "run `keel mesh invite` on a member, and join the node again with that token",
        )
    if key not in admitted:
        raise Refused(
            rule_names.ENROLMENT_NOT_ADMITTED,
            "the certificate request is from a node that the signer does not know as a member",
            "run `keel mesh sync` on the signer and on the member that invited the node",
        )
    if admitted[key] != enrolment.address:
        raise Refused(
            "enrolment-address",
            "the certificate request is for the address of another node",
            ASK_AGAIN,
        )
    with rejected_as("enrolment-request", ASK_AGAIN):
        request = check_request(enrolment.csr)
    if owner_of(ledger, request.key) not in (None, enrolment.address):
        raise Refused(
            "enrolment-key-reused",
            "the key in the certificate request was already certified for another node",
            "check whether the requesting node was copied from another node. If so, run"
            " `keel mesh leave` on the copy, and join it again",
        )
    grants = granted_to(ledger, key)
    unexpired = [line.csr_key for line in grants if line.not_after and line.not_after > now]
    if request.key not in unexpired and len(unexpired) >= MAX_UNEXPIRED:
        raise Refused(
            "enrolment-too-many",
            f"the requesting node has {len(unexpired)} unexpired intermediate certificates, and the"
            f" limit is {MAX_UNEXPIRED}",
            "run `keel mesh leave` on that node, and join it again with a new invite",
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
    """Return the first member of the member's branch if `limit` or more of `lines` belong to that
    branch.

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
    """Sign the statement that this node is the signer."""
    body = records.SignerRecord(mesh=node.mesh, ed25519=node.key, epoch=epoch, generations=named)
    return seal_by_root(records.HOLDER, body, root, member=node.identity.signing)
