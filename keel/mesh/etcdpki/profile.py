"""The certificate profile has one template for each kind of certificate.

The same template is used to issue a certificate and to check it.
"""

import functools
import re
from collections.abc import Iterator, Sequence
from datetime import timedelta
from enum import StrEnum
from ipaddress import IPv6Address, IPv6Network

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID
from msgspec import Struct

from keel.mesh.etcd_ids import member_name
from keel.mesh.etcdpki import certs
from keel.results.errors import Internal, PkiRejected
from keel.values.types import LOCALHOST, NAME_DOMAIN, MeshId

ROOT_LIFE = timedelta(days=3650)
"""How long a root certificate is valid."""
INTERMEDIATE_LIFE = timedelta(days=365)
"""How long a member's intermediate certificate is valid."""
LEAF_LIFE = timedelta(days=30)
"""How long a certificate from `member_leaf` or `client_leaf` is valid."""
LEAF_OF_ROOT_LIFE = timedelta(days=365)
"""How long the certificate of a program or of etcd's client port is valid."""
BACKDATED = timedelta(hours=1)
"""How long before its creation a certificate becomes valid, because members' clocks may differ."""
MIN_SERIAL_BITS = 96  # a random serial of 159 bits is shorter than this with a chance of 2^-64
MAX_SERIAL_BITS = 159  # 20 octets of DER, and still positive (RFC 5280 4.1.2.2)

CRITICAL = (x509.BasicConstraints, x509.KeyUsage, x509.NameConstraints)
SERVER_AUTH = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT_AUTH = ExtendedKeyUsageOID.CLIENT_AUTH
EXTENSIONS: dict[type[x509.ExtensionType], str] = {
    x509.BasicConstraints: "basic-constraints",
    x509.KeyUsage: "key-usage",
    x509.ExtendedKeyUsage: "extended-key-usage",
    x509.NameConstraints: "name-constraints",
    x509.SubjectAlternativeName: "alternative-name",
    x509.SubjectKeyIdentifier: "subject-key-identifier",
    x509.AuthorityKeyIdentifier: "authority-key-identifier",
}
KEY_USAGES = (
    *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment"),
    *("key_agreement", "key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
)


class CertificateKind(StrEnum):
    ROOT = "root"
    INTERMEDIATE = "intermediate"  # a member's own CA, which signs MEMBER and CLIENT
    MEMBER = "member"  # for etcd, as server and as client
    CLIENT = "client"  # for keel's requests to etcd
    # For etcd's client port. The root signs it, because gRPC's core rejects name constraints.
    SERVER = "server"
    # For a program. The root signs it, so that it stays valid when the intermediate expires.
    PROGRAM = "program"


class Template(Struct, frozen=True):
    subject: x509.Name
    life: timedelta
    extensions: tuple[x509.ExtensionType, ...]

    def extensions_for(
        self, subject: CertificatePublicKeyTypes, issuer: CertificatePublicKeyTypes
    ) -> list[tuple[x509.ExtensionType, bool]]:
        """Return all extensions for these keys, each with its critical flag."""
        subject_id, issuer_id = map(x509.SubjectKeyIdentifier.from_public_key, (subject, issuer))
        # The issuer's name and serial are left out, because they would prevent cross-signing.
        authority_id = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer_id)
        extensions = (*self.extensions, subject_id, authority_id)
        return [(extension, isinstance(extension, CRITICAL)) for extension in extensions]


def template_for(
    kind: CertificateKind,
    mesh: MeshId,
    generation: int,
    address: IPv6Address = LOCALHOST,
    name: str = "",
    *,
    in_domain: bool = False,
) -> Template:
    """Return the template for one kind of certificate.

    `name` is the number of an intermediate, or the name of a program. For SERVER it is the member's
    name, or empty if several members have that name. `in_domain` adds NAME.keel, which a stored
    certificate may lack (keel.formats.old_formats).
    """
    addresses = [x509.IPAddress(address), x509.IPAddress(LOCALHOST)]
    match kind:
        case CertificateKind.ROOT:
            basic = x509.BasicConstraints(ca=True, path_length=None)  # leaves room to cross-sign
            usage = _key_usage("digital_signature", "key_cert_sign", "crl_sign")
            return Template(certs.root_name(mesh, generation), ROOT_LIFE, (basic, usage))
        case CertificateKind.INTERMEDIATE:
            subject = certs.common_name(f"{member_name(address)} int g{generation}-{int(name)}")
            basic = x509.BasicConstraints(ca=True, path_length=0)
            extensions = (basic, _key_usage("key_cert_sign"), _constraints(address))
            return Template(subject, INTERMEDIATE_LIFE, extensions)
        case CertificateKind.MEMBER:
            return _leaf("keel-peer", LEAF_LIFE, addresses, SERVER_AUTH, CLIENT_AUTH)
        case CertificateKind.CLIENT:
            uri = x509.UniformResourceIdentifier(certs.client_uri(mesh, address))
            return _leaf("keel-client", LEAF_LIFE, [uri], CLIENT_AUTH)
        case CertificateKind.SERVER:
            hosts = server_names(mesh, name, in_domain=in_domain)
            names = [*addresses, *map(x509.DNSName, hosts)]
            return _leaf("keel-server", LEAF_OF_ROOT_LIFE, names, SERVER_AUTH)
        case CertificateKind.PROGRAM:  # It has no address, so etcd's peer port rejects it.
            uri = x509.UniformResourceIdentifier(certs.program_uri(mesh, address, name))
            return _leaf("keel-program", LEAF_OF_ROOT_LIFE, [uri], CLIENT_AUTH)


def server_names(mesh: MeshId, name: str, *, in_domain: bool) -> list[str]:
    """Return the DNS names in the certificate of a member's client port."""
    if not name:
        return ["localhost"]
    names = ["localhost", name, f"{name}.{mesh}"]
    return [*names, f"{name}.{NAME_DOMAIN}"] if in_domain else names


def dns_names(certificate: x509.Certificate) -> list[str]:
    names = certs.find_extension(certificate, x509.SubjectAlternativeName) or ()
    return [entry.value for entry in names if isinstance(entry, x509.DNSName)]


def _leaf(
    subject: str, life: timedelta, names: Sequence[x509.GeneralName], *usages: x509.ObjectIdentifier
) -> Template:
    extensions = (
        x509.BasicConstraints(ca=False, path_length=None),
        _key_usage("digital_signature"),  # RFC 8813: no encipherment with EC keys
        x509.ExtendedKeyUsage(usages),
        x509.SubjectAlternativeName(names),
    )
    return Template(certs.common_name(subject), life, extensions)


def _key_usage(*wanted: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{bit: bit in wanted for bit in KEY_USAGES})


def _constraints(address: IPv6Address) -> x509.NameConstraints:
    permitted = [x509.IPAddress(IPv6Network(allowed)) for allowed in (address, LOCALHOST)]
    # The empty name excludes every DNS name. Otherwise a member could certify any host name.
    return x509.NameConstraints(permitted, excluded_subtrees=[x509.DNSName("")])


@functools.lru_cache(maxsize=256)
def profile_check(
    kind: CertificateKind,
    certificate: x509.Certificate,
    issuer: x509.Certificate,
    *,
    address: IPv6Address | None,
) -> None:
    """Raise PkiRejected for the first broken rule. A root is its own issuer and has no address."""
    for check, got, expected in _rules(kind, certificate, issuer, address):
        if got != expected:
            raise PkiRejected(check, got=_describe(got), expected=_describe(expected))


def _rules(
    kind: CertificateKind,
    certificate: x509.Certificate,
    issuer: x509.Certificate,
    address: IPv6Address | None,
) -> Iterator[tuple[str, object, object]]:
    """Yield the name, the actual value and the expected value of each rule."""
    public = certificate.public_key()
    issuer_key = issuer.public_key()
    algorithm = certs.key_algorithm(issuer_key)
    yield "version", certificate.version, x509.Version.v3
    yield "public-key", certs.key_algorithm(public) is not None, True
    signature = algorithm and certs.SIGNATURES[algorithm]
    yield "algorithm", certificate.signature_algorithm_oid, signature
    bits = certificate.serial_number.bit_length() if certificate.serial_number > 0 else 0
    yield "serial", bits, min(max(bits, MIN_SERIAL_BITS), MAX_SERIAL_BITS)

    template = _expected_template(kind, certificate, issuer, address)
    # Names are compared as bytes, because some verifiers treat two encodings as two names.
    yield "subject", certificate.subject.public_bytes(), template.subject.public_bytes()
    yield "issuer", certificate.issuer.public_bytes(), issuer.subject.public_bytes()
    begins = certificate.not_valid_before_utc
    expires = certificate.not_valid_after_utc
    yield "not-before", begins, max(begins, issuer.not_valid_before_utc)
    yield "not-after", expires, min(expires, issuer.not_valid_after_utc)
    life = expires - begins
    yield "life", life, min(max(life, timedelta(seconds=1)), template.life + BACKDATED)

    present = {type(entry.value): (entry.value, entry.critical) for entry in certificate.extensions}
    wanted = {type(pair[0]): pair for pair in template.extensions_for(public, issuer_key)}
    for extension, name in EXTENSIONS.items():
        yield name, present.pop(extension, None), wanted.get(extension)
    yield "extensions", [entry.oid.dotted_string for entry, _ in present.values()], []
    if kind in (CertificateKind.MEMBER, CertificateKind.CLIENT) and address is not None:
        constraints = certs.find_extension(issuer, x509.NameConstraints)
        yield "issuer-constraints", constraints, _constraints(address)
    yield "signature", certs.is_issued_by(certificate, issuer), True


def _expected_template(
    kind: CertificateKind,
    certificate: x509.Certificate,
    issuer: x509.Certificate,
    address: IPv6Address | None,
) -> Template:
    """Return the template to check against. Its `name` is read from the certificate."""
    if kind is CertificateKind.ROOT:
        return template_for(kind, *certs.parse_root_name(certificate.subject))
    if address is None:
        raise Internal(f"checking a certificate of kind {kind} needs an address")
    text_types = (x509.DNSName, x509.UniformResourceIdentifier)
    names = certs.find_extension(certificate, x509.SubjectAlternativeName) or ()
    texts = [str(entry.value) for entry in names if isinstance(entry, text_types)]
    name = ""
    if kind is CertificateKind.INTERMEDIATE:
        match = re.search(r"-([1-9][0-9]{0,8})\Z", certificate.subject.rfc4514_string())
        name = match[1] if match else "1"
    elif kind is CertificateKind.SERVER:
        name = "".join(texts[1:2])  # after localhost
    elif kind is CertificateKind.PROGRAM:
        name = "".join(texts[:1]).rpartition("/")[2]
    mesh, generation = certs.parse_root_name(issuer.issuer)
    in_domain = f"{name}.{NAME_DOMAIN}" in texts
    return template_for(kind, mesh, generation, address, name, in_domain=in_domain)


def _describe(value: object) -> str:
    match value:
        case None:
            return "none"
        case bytes():
            return value.hex()
        case (inner, bool() as critical):
            return f"{'critical ' if critical else ''}{inner}"
        case _:
            return str(value)
