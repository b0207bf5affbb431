"""Deliberately wrong certificates, each with keel's rule and the linters that find the defect.

The rest of each chain is good, so a linter's complaint can only be about the wrong certificate.
"""

from dataclasses import dataclass
from datetime import timedelta
from ipaddress import ip_network
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, ObjectIdentifier

from keel.mesh.etcd_ids import member_name
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind
from keel.values.types import LOCALHOST
from tests.etcdpki import make
from tests.etcdpki.make import Changes

OPENSSL = "openssl"
ZLINT = "zlint"
PKILINT = "pkilint"
PKILINT_CHAIN = "pkilint-chain"


@dataclass(frozen=True)
class Chain:
    """A root, an intermediate and a leaf, one of them wrong (or none)."""

    root: x509.Certificate
    intermediate: x509.Certificate
    leaf: x509.Certificate
    leaf_kind: CertificateKind = CertificateKind.MEMBER


class Defect:
    """`check` is keel's rule. The `linters` must complain; the others may."""

    def __init__(self, name, check, wrong, linters=()):
        self.name, self.check, self.linters = name, check, frozenset(linters)
        self.kind, self.certificate = wrong

    def chain(self) -> Chain:
        root = make.root().certificate
        if self.kind is CertificateKind.INTERMEDIATE:
            return Chain(root, self.certificate, make.member().leaf)
        return Chain(root, make.intermediate().certificate, self.certificate, self.kind)


def _intermediate(**changes: Any) -> tuple[CertificateKind, x509.Certificate]:
    good = make.intermediate().certificate
    return CertificateKind.INTERMEDIATE, make.rebuilt(
        good, Changes(**changes), signer=make.root().key
    )


def _member(**changes: Any) -> tuple[CertificateKind, x509.Certificate]:
    good = make.member().leaf
    return CertificateKind.MEMBER, make.rebuilt(
        good, Changes(**changes), signer=make.intermediate().key
    )


def _client(**changes: Any) -> tuple[CertificateKind, x509.Certificate]:
    good = make.client().leaf
    return CertificateKind.CLIENT, make.rebuilt(
        good, Changes(**changes), signer=make.intermediate().key
    )


def _ext(*values: x509.ExtensionType, critical: bool) -> dict[type, tuple[bool, Any]]:
    return {type(value): (critical, value) for value in values}


def _names(*names: x509.GeneralName) -> dict[type, tuple[bool, Any]]:
    return _ext(x509.SubjectAlternativeName(names), critical=False)


def _constraints(permitted: Any, excluded: Any, *, critical: bool) -> dict[type, tuple[bool, Any]]:
    value = x509.NameConstraints(permitted_subtrees=permitted, excluded_subtrees=excluded)
    return _ext(value, critical=critical)


def _version_one() -> x509.Certificate:
    """Return an unsigned version 1 certificate, which cryptography cannot build.

    DER encodes version 1 by omitting the field. So this removes the field from a good certificate,
    and corrects the two enclosing lengths.
    """
    raw = certs.der(make.member().leaf)
    outer, inner = (int.from_bytes(raw[at : at + 2], "big") - 5 for at in (2, 6))
    head = b"\x30\x82" + outer.to_bytes(2, "big") + b"\x30\x82" + inner.to_bytes(2, "big")
    return x509.load_der_x509_certificate(head + raw[13:])


def _altered_signature() -> x509.Certificate:
    raw = certs.der(make.member().leaf)
    return x509.load_der_x509_certificate(raw[:-1] + bytes([raw[-1] ^ 1]))


_P384 = ec.derive_private_key(0x1234567890ABCDEF << 200 | 1, ec.SECP384R1())
_SKI = x509.SubjectKeyIdentifier
_AKI = x509.AuthorityKeyIdentifier
_ROOT_SKI = _SKI.from_public_key(make.root().certificate.public_key()).digest
_PERMITTED = [x509.IPAddress(ip_network(address)) for address in (make.ADDRESS, LOCALHOST)]
_ALL_DNS = [x509.DNSName("")]
_UNKNOWN = x509.UnrecognizedExtension(ObjectIdentifier("1.3.6.1.4.1.55555.1"), b"\x05\x00")

# issuer-constraints concerns the issuer: see test_issue.py.
CERTIFICATES = (
    Defect(
        "version 1", "version", (CertificateKind.MEMBER, _version_one()), {OPENSSL, ZLINT, PKILINT}
    ),
    Defect(
        "leaf with a P-384 key",
        "public-key",
        _member(
            public=_P384.public_key(),
            extensions=_ext(_SKI.from_public_key(_P384.public_key()), critical=False),
        ),
    ),
    Defect("signed with SHA-512", "algorithm", _member(hash=hashes.SHA512())),
    Defect("tiny serial", "serial", _member(serial=7)),
    Defect(
        "intermediate that names another generation",
        "subject",
        _intermediate(subject=certs.common_name(f"{member_name(make.ADDRESS)} int g{2}-{1}")),
        {OPENSSL},
    ),
    Defect(
        "CA with an empty subject",
        "subject",
        _intermediate(subject=x509.Name([])),
        {OPENSSL, ZLINT},
    ),
    Defect(
        "another issuer's name",
        "issuer",
        _intermediate(issuer=certs.root_name(make.MESH, 2)),
        {OPENSSL},
    ),
    Defect(
        "leaf that begins before its issuer",
        "not-before",
        _member(not_before=make.NOW - timedelta(hours=2)),
    ),
    Defect(
        "leaf that outlives its issuer",
        "not-after",
        _member(not_after=make.NOW + timedelta(days=366)),
    ),
    Defect("leaf of 31 days", "life", _member(not_after=make.NOW + timedelta(days=31))),
    Defect(
        "basic constraints not critical",
        "basic-constraints",
        _intermediate(
            extensions=_ext(x509.BasicConstraints(ca=True, path_length=0), critical=False)
        ),
        {OPENSSL, ZLINT, PKILINT},
    ),
    Defect(
        "CA without key usage",
        "key-usage",
        _intermediate(without=(x509.KeyUsage,)),
        {OPENSSL, ZLINT, PKILINT},
    ),
    Defect(
        "EC leaf with keyEncipherment",
        "key-usage",
        _member(
            extensions=_ext(
                x509.KeyUsage(True, False, True, False, False, False, False, False, False),
                critical=True,
            )
        ),
        {PKILINT},
    ),
    Defect(
        "client leaf for servers",
        "extended-key-usage",
        _client(
            extensions=_ext(
                x509.ExtendedKeyUsage(
                    [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
                ),
                critical=False,
            )
        ),
    ),
    Defect(
        "name constraints not critical",
        "name-constraints",
        _intermediate(extensions=_constraints(_PERMITTED, _ALL_DNS, critical=False)),
        {ZLINT, PKILINT},
    ),
    Defect(
        "DNS left open",
        "name-constraints",
        _intermediate(extensions=_constraints(_PERMITTED, None, critical=True)),
    ),
    Defect(
        "member leaf for another member's address",
        "alternative-name",
        _member(extensions=_names(x509.IPAddress(make.OTHER_ADDRESS), x509.IPAddress(LOCALHOST))),
        {OPENSSL},
    ),
    Defect(
        "member leaf without a name",
        "alternative-name",
        _member(without=(x509.SubjectAlternativeName,)),
    ),
    Defect(
        "CA without key identifier",
        "subject-key-identifier",
        _intermediate(without=(_SKI,)),
        {OPENSSL, ZLINT, PKILINT},
    ),
    Defect(
        "leaf without authority key identifier",
        "authority-key-identifier",
        _member(without=(_AKI,)),
        {OPENSSL, ZLINT, PKILINT, PKILINT_CHAIN},
    ),
    Defect(
        "authority key identifier with issuer and serial",
        "authority-key-identifier",
        _intermediate(
            extensions=_ext(
                _AKI(
                    _ROOT_SKI,
                    [x509.DirectoryName(make.root().certificate.subject)],
                    make.root().certificate.serial_number,
                ),
                critical=False,
            )
        ),
    ),
    Defect(
        "an unknown critical extension",
        "extensions",
        _member(extensions=_ext(_UNKNOWN, critical=True)),
        {OPENSSL},
    ),
    Defect(
        "a signature that was altered",
        "signature",
        (CertificateKind.MEMBER, _altered_signature()),
        {OPENSSL, PKILINT_CHAIN},
    ),
)
