"""The signer signs, revokes and lists the certificates of programs and of etcd's client ports.

Invariants:
* A certificate is in the ledger before it is sent, so it can be revoked.
* A member gets, and revokes, only certificates for its own address. It gets them only while its
  newest intermediate certificate is not revoked.
* A key belongs to one program of one member. A revoked key is not certified again, unless its
  certificate was only superseded, as in a rollback.
* The number of certificates is limited for each member and for each branch of admissions, so that
  the certificates of one branch fit in the CRL.
* The certificate of a client port has the name that the signer's roster gives the member, also as
  NAME.keel, but only if no other member has that name.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta

from keel.mesh import etcdpki
from keel.mesh.etcd.ca import revocation, signing
from keel.mesh.etcdmsg import RevokeAnswer, credential_messages as messages, verify_grants
from keel.mesh.etcdmsg.credential_messages import IssuedCredential, Program
from keel.mesh.etcdpki import certs, chain, profile
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdpki.ledger import (
    Event,
    Ledger,
    line_of,
    live_grant,
    unexpired_credentials,
    valid_credentials,
)
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import Member
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PkiRejected, Refused
from keel.spec.model import MAX_PROGRAMS
from keel.values.types import SigningKey

MAX_UNEXPIRED = 128  # certificates per member, including revoked ones
MAX_OF_BRANCH = 576
"""The limit for a member together with all nodes that joined through that member.

The CRL has room for about 920 entries, and the intermediates of one branch can take 320 of them.
Monthly renewal leaves 14 certificates per program, so the limit allows about 40 programs.
"""
RESEND_FOR = timedelta(days=25)  # less than the month between renewals


def sign(host: Host, member: Member, name: str | None, request: bytes) -> bytes:
    """Sign a certificate for a program, or without `name` for the member's client port.

    The caller holds the lock.
    """
    authority = signing.require_signer(host)
    record = files.load_signing_record(host)
    if name and record and record.programs:  # A rotation moves programs to the new root first.
        authority = files.load_generation(host, record.programs) or authority
    generation = certs.generation_of(authority.certificate)
    ledger = files.load_ledger(host)
    now = host.clock.now()
    with verify_grants.rejected_as("credential-request", verify_grants.ASK_AGAIN):
        key = etcdpki.check_request(request).key
    if live_grant(ledger, member.key) is None:
        why = f"{member.display} has no valid intermediate certificate"
        remedy = f"run `keel mesh etcd tend` on {member.display}"
        raise Refused(rule_names.CREDENTIAL_NOT_GRANTED, why, remedy)
    unexpired = unexpired_credentials(ledger, now, member.address)
    valid = [line for line in unexpired if line.serial not in ledger.revoked]
    node = store.require(host)
    own_name = member.name if node.view.has_own_name(member) else ""
    hosts = [] if name else profile.server_names(node.mesh, own_name, in_domain=True)
    # After a lost answer, send the same certificate again. Only the newest certificate qualifies,
    # because a rotation judges a program by that certificate. A clock that was ahead may have
    # signed a certificate that is not valid yet.
    for line in [line for line in valid if line.name == name][-1:]:
        same = (line.csr_key, line.generation) == (key, generation)
        is_recent = same and timedelta() <= now - line.time < RESEND_FOR
        if is_recent and line.credential and _dns_names(line.credential) == hosts:
            return line.credential
    if any(
        (line.event, line.address, line.name) != (Event.CREDENTIAL, member.address, name)
        or line.serial in ledger.withdrawn
        for line in ledger.lines
        if line.csr_key == key
    ):
        raise Refused(
            "credential-key",
            "the key in the request was revoked, or belongs to another certificate",
            f"run `keel mesh etcd credentials {name} --revoke` on {member.display}, then create the"
            " credentials again"
            if name
            else "no action is needed, because etcd continues with its current certificate",
        )
    names = {line.name for line in valid if line.name}
    if name and len(names | {name}) > MAX_PROGRAMS:
        raise Refused(
            "credential-too-many",
            f"{member.display} has certificates for {len(names)} programs, and the limit is"
            f" {MAX_PROGRAMS}",
            "let programs of the same user share a certificate, or run `keel mesh etcd credentials"
            f" NAME --revoke` on {member.display}, where NAME is a program that is no longer used",
        )
    if len(unexpired) >= MAX_UNEXPIRED:
        raise Refused(
            "credential-too-many",
            f"{member.display} has {len(unexpired)} unexpired certificates, including replaced and"
            f" revoked ones, and the limit is {MAX_UNEXPIRED}",
            "try again when older certificates have expired. For a certificate that is used"
            " elsewhere, run the command on another member",
        )
    _refuse_full_branch(node, member, ledger, now)
    certificate = etcdpki.sign_leaf(
        authority,
        CertificateKind.PROGRAM if name else CertificateKind.SERVER,
        request,
        address=member.address,
        name=name or own_name,
        in_domain=True,
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=now,
    )
    line = line_of(Event.CREDENTIAL, certificate, member.address, member.key, now, name)
    files.append_grant(host, line)
    if node.view.recovery_key is not None:
        units.trigger_tend(host)  # to give the other members the new ledger
    return certs.der(certificate)


def _dns_names(certificate: bytes) -> list[str]:
    return profile.dns_names(certs.parse_certificate(certificate))


def _refuse_full_branch(node: Node, member: Member, ledger: Ledger, now: datetime) -> None:
    """Count every certificate that the CRL would have to list if it were revoked."""
    revocable = unexpired_credentials(ledger, now - revocation.KEEP_EXPIRED)
    if head := signing.full_branch(node, member.key, revocable, MAX_OF_BRANCH):
        raise Refused(
            "credential-too-many",
            f"{node.name_of(head)} and the nodes that joined through that member have received"
            f" {MAX_OF_BRANCH} certificates for programs in 13 months, which is the limit",
            "check in `keel mesh etcd credentials` that you know every member and program. Let"
            " programs share a certificate, and try again when older certificates have expired",
        )


def revoke(host: Host, node: Node, member: Member, name: str, shown: bytes | None = None) -> int:
    """Revoke a program's certificates, and return the CRL's number. The caller holds the lock.

    The certificate `shown` is revoked even if the ledger has lost it.
    """
    signing.require_signer(host)
    _recover_line(host, member, name, shown or b"")
    for line in valid_credentials(files.load_ledger(host), host.clock.now(), member.address):
        if line.name == name:
            revocation.append_revocation(
                host, member.address, member.key, Reason.CESSATION, line.serial
            )
    return revocation.publish(host, node)


def _list_newest(host: Host) -> tuple[IssuedCredential, ...]:
    signing.require_authority(host)
    newest = {
        (line.address, line.name): IssuedCredential(
            member=line.ed25519, name=line.name, serial=line.serial, not_after=line.not_after
        )
        for line in valid_credentials(files.load_ledger(host), host.clock.now())
        if line.name and line.serial and line.not_after
    }
    return tuple(newest.values())


def recover_ledger(
    host: Host,
    node: Node,
    reports: Mapping[SigningKey, Mapping[str, Program]],
    client_ports: Mapping[SigningKey, bytes],
) -> None:
    """Add the certificates that members report and that the ledger lacks. Takes the lock."""
    with store.locked(host):
        for member in node.view.members:
            for program in reports.get(member.key, {}).values():
                _recover_line(host, member, program.name, program.certificate)
            if member.key in client_ports:
                _recover_line(host, member, None, client_ports[member.key])


def _recover_line(host: Host, member: Member, name: str | None, raw: bytes) -> None:
    """Without `name`, the certificate must be that of the member's client port."""
    try:
        certificate = certs.parse_certificate(raw)
        root = chain.issuer_of(certificate, files.load_roots(host))
        if name is None:
            profile.profile_check(CertificateKind.SERVER, certificate, root, address=member.address)
        else:
            chain.check_program_name(certificate, root, address=member.address, name=name)
    except PkiRejected:
        return  # No trusted root signed the certificate for this purpose.
    signed_at = certificate.not_valid_before_utc
    line = line_of(Event.CREDENTIAL, certificate, member.address, member.key, signed_at, name)
    if line.serial not in {known.serial for known in files.load_ledger(host).lines}:
        files.append_grant(host, line)


def answer(host: Host, member: Member, body: object) -> object:
    """Handle a member's request about its programs. The member may be the signer itself."""
    match body:
        case messages.SignCredential():
            with store.locked(host):
                certificate = sign(host, member, body.name, body.request)
            return messages.SignCredentialAnswer(certificate=certificate)
        case messages.RevokeCredential():
            with store.locked(host):
                number = revoke(host, store.require(host), member, body.name, body.certificate)
            units.trigger_tend(host)  # to distribute the CRL
            return RevokeAnswer(crl_number=number)
        case _:
            return messages.CredentialsAnswer(credentials=_list_newest(host))
