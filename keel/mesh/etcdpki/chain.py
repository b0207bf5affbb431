"""Verifies a certificate chain before the chain is stored or used.

Each kind of certificate has exactly one form of chain, so no path has to be built. Every check
raises PkiRejected.
"""

from collections.abc import Sequence
from datetime import datetime
from ipaddress import IPv6Address

from cryptography import x509

from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.profile import CertificateKind, profile_check
from keel.results.errors import PkiRejected
from keel.values.types import MeshId


def check_grant(
    intermediate: x509.Certificate,
    root: x509.Certificate,
    *,
    mesh: MeshId,
    address: IPv6Address,
    key: certs.PublicKeyHash,
    now: datetime,
) -> None:
    """Check a member's intermediate certificate. The caller decides whether to trust the root."""
    profile_check(CertificateKind.ROOT, root, root, address=None)
    if certs.mesh_of(root) != mesh:
        raise PkiRejected("grant-mesh", got=certs.mesh_of(root), expected=mesh)
    profile_check(CertificateKind.INTERMEDIATE, intermediate, root, address=address)
    if certs.public_key_hash(intermediate) != key:
        raise PkiRejected("grant-key", got="another key", expected="the key of the request")
    _check_dates((intermediate, root), now)


def check_credential(
    credential: Credential,
    roots: Sequence[x509.Certificate],
    *,
    kind: CertificateKind,
    now: datetime,
    address: IPv6Address,
    program: str | None = None,
) -> None:
    """Check that the credential is of this kind, is valid now, and chains to one of the roots.

    `program` is the name that a certificate of kind PROGRAM must contain.
    """
    leaf = credential.leaf
    chain = credential.chain
    certs.check_key(credential.key, leaf)
    length = 1 if kind in (CertificateKind.MEMBER, CertificateKind.CLIENT) else 0
    if len(chain) != length:
        got = f"{len(chain)} certificates above the leaf"
        raise PkiRejected("chain-length", got=got, expected=f"{length}")
    root = issuer_of((leaf, *chain)[-1], roots)
    for intermediate in chain:
        profile_check(CertificateKind.INTERMEDIATE, intermediate, root, address=address)
    profile_check(kind, leaf, (*chain, root)[0], address=address)
    _check_dates((leaf, *chain, root), now)
    if program is not None:
        check_program_name(leaf, root, address=address, name=program)


def check_program_name(
    leaf: x509.Certificate, root: x509.Certificate, *, address: IPv6Address, name: str
) -> None:
    """Check that the root signed the leaf for this program. An expired leaf is accepted."""
    profile_check(CertificateKind.PROGRAM, leaf, root, address=address)
    names = certs.find_extension(leaf, x509.SubjectAlternativeName)
    uri = x509.UniformResourceIdentifier(certs.program_uri(certs.mesh_of(root), address, name))
    if uri not in (names or ()):
        raise PkiRejected("chain-address", got="the name of another program", expected=name)


def issuer_of(certificate: x509.Certificate, roots: Sequence[x509.Certificate]) -> x509.Certificate:
    """Return the root that signed the certificate."""
    for root in roots:
        if certs.is_issued_by(certificate, root):
            return root
    issuer = certificate.issuer.rfc4514_string()
    raise PkiRejected("chain-root", got=issuer, expected="one of the trusted roots as issuer")


def _check_dates(certificates: Sequence[x509.Certificate], now: datetime) -> None:
    for certificate in certificates:
        start = certificate.not_valid_before_utc
        end = certificate.not_valid_after_utc
        if not start <= now <= end:
            subject = certificate.subject.rfc4514_string()
            dates = f"a time from {start:%FT%TZ} to {end:%FT%TZ}, when {subject} is valid"
            raise PkiRejected("chain-dates", got=f"the time {now:%FT%TZ}", expected=dates)
