"""Issues roots, intermediates and leaves. Each is checked against the profile before it is used."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from keel.errors import Internal, PkiRejected
from keel.mesh.etcd.ids import member_name
from keel.mesh.etcdpki import certs, profile
from keel.mesh.etcdpki.certs import Authority, Generation, PublicKey, PublicKeyHash
from keel.mesh.etcdpki.profile import (
    BACKDATED,
    CertificateKind,
    Template,
    profile_check,
    template_for,
)
from keel.record_types import public_record
from keel.types import MeshId, Secret

SERIAL_BYTES = 20
MAX_REQUEST_BYTES = 2048  # keel's own are below 300 bytes, with RSA below 1200
MAX_CHAIN = 3  # a credential of keel's has one certificate above its leaf, or none
SERVER_BACKDATED = timedelta(days=1)  # nobody checks the clocks of etcd's clients


@public_record
class Request:
    """A verified certificate request. Only its key goes into the certificate."""

    der: bytes
    key: PublicKeyHash
    public: PublicKey


@public_record
class Credential:
    """One end of a TLS connection. `chain` lacks the root."""

    leaf: x509.Certificate
    chain: tuple[x509.Certificate, ...]
    key: Secret


def new_root(
    mesh: MeshId, generation: Generation, *, key: Secret, serial: bytes, now: datetime
) -> x509.Certificate:
    template = template_for(CertificateKind.ROOT, mesh, generation.number)
    public, now = certs.load_key(key).public_key(), now.astimezone(UTC)
    root = _sign(
        template, public, key, template.subject, (now - BACKDATED, now + template.life), serial
    )
    profile_check(CertificateKind.ROOT, root, root, address=None)
    return root


def new_request(key: Secret, address: IPv6Address) -> bytes:
    """A certificate request as DER."""
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(certs.common_name(member_name(address)))
        .sign(certs.load_key(key), hashes.SHA256())
    )
    return request.public_bytes(serialization.Encoding.DER)


def check_request(raw: bytes) -> Request:
    certs.check_size("request-size", raw, MAX_REQUEST_BYTES)
    with certs.parsing("request-form", "a DER certificate request"):
        request = x509.load_der_x509_csr(raw)
        public = request.public_key()
        algorithm = request.signature_algorithm_oid
    kind = certs.key_algorithm(public)
    if not isinstance(public, PublicKey) or kind is None:
        raise PkiRejected("request-key", got="another kind of key", expected="P-256 or RSA 4096")
    if algorithm != certs.SIGNATURES[kind] or not request.is_signature_valid:
        raise PkiRejected(
            "request-signature", got="none by its own key", expected="by its key, with SHA-256"
        )
    return Request(der=raw, key=certs.public_key_hash(request), public=public)


def sign_intermediate(
    root: Authority,
    request: bytes,
    *,
    address: IPv6Address,
    number: int,
    serial: bytes,
    now: datetime,
) -> x509.Certificate:
    """`number` counts the intermediates of this member."""
    public = check_request(request).public
    return _issue(CertificateKind.INTERMEDIATE, public, root, address, serial, now, str(number))


def sign_leaf(
    root: Authority,
    kind: CertificateKind,
    request: bytes,
    *,
    address: IPv6Address,
    name: str,
    serial: bytes,
    now: datetime,
    life: timedelta | None = None,
) -> x509.Certificate:
    """A certificate of kind PROGRAM or SERVER. For `name`, see profile.template_for."""
    return _issue(kind, check_request(request).public, root, address, serial, now, name, life)


def member_leaf(
    intermediate: Authority, *, key: Secret, address: IPv6Address, serial: bytes, now: datetime
) -> x509.Certificate:
    public = certs.load_key(key).public_key()
    return _issue(CertificateKind.MEMBER, public, intermediate, address, serial, now)


def client_leaf(
    intermediate: Authority, *, key: Secret, address: IPv6Address, serial: bytes, now: datetime
) -> x509.Certificate:
    public = certs.load_key(key).public_key()
    return _issue(CertificateKind.CLIENT, public, intermediate, address, serial, now)


def encode_credential(credential: Credential) -> Secret:
    """Leaf, chain and key in one PEM file, so that one rename replaces them all."""
    certificates = b"".join(map(certs.pem, (credential.leaf, *credential.chain)))
    return Secret(certificates + credential.key.reveal())


def parse_credential(raw: Secret) -> Credential:
    head, block, tail = raw.reveal().partition(b"-----BEGIN PRIVATE KEY-----\n")
    leaf, *chain = certs.parse_pem_certificates(head, most=1 + MAX_CHAIN)
    key = Secret(block + tail)
    certs.check_key(key, leaf)
    return Credential(leaf=leaf, chain=tuple(chain), key=key)


def _issue(
    kind: CertificateKind,
    public: PublicKey,
    issuer: Authority,
    address: IPv6Address,
    serial: bytes,
    now: datetime,
    name: str = "",
    life: timedelta | None = None,
) -> x509.Certificate:
    parent, now = issuer.certificate, now.astimezone(UTC)
    first, last = parent.not_valid_before_utc, parent.not_valid_after_utc
    if not first <= now < last:
        raise PkiRejected("issuer-dates", got=f"{now:%F}", expected=f"{first:%F} to {last:%F}")
    certs.check_key(issuer.key, parent)
    template = template_for(kind, *certs.parse_root_name(parent.issuer), address, name)
    start = now - (SERVER_BACKDATED if kind is CertificateKind.SERVER else BACKDATED)
    end = start + BACKDATED + (life or template.life)
    validity = max(start, first), min(end, last)
    certificate = _sign(template, public, issuer.key, parent.subject, validity, serial)
    profile_check(kind, certificate, parent, address=address)
    return certificate


def _sign(
    template: Template,
    public: PublicKey,
    key: Secret,
    issuer: x509.Name,
    validity: tuple[datetime, datetime],
    serial: bytes,
) -> x509.Certificate:
    number = int.from_bytes(serial, "big") >> 1  # the top bit would be DER's sign
    if len(serial) != SERIAL_BYTES or number.bit_length() < profile.MIN_SERIAL_BITS:
        raise Internal(f"a serial needs {SERIAL_BYTES} random bytes")
    private = certs.load_key(key)
    builder = (
        x509.CertificateBuilder()
        .subject_name(template.subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(number)
        .not_valid_before(validity[0].replace(microsecond=0))
        .not_valid_after(validity[1].replace(microsecond=0))
    )
    for extension, critical in template.extensions_for(public, private.public_key()):
        builder = builder.add_extension(extension, critical)
    return builder.sign(private, hashes.SHA256())
