"""Issues roots, intermediate certificates and leaves.

The `openssl` command is not used, because its errors have no types. The tests check against it.

Invariants:
* Only the key of a request goes into a certificate, and only if that key signed the request.
* A certificate is valid only while its issuer is valid.
* An authority signs only while it is valid, and only with the key of its own certificate.
* Every certificate is checked against the profile before it is returned.
"""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from msgspec import Struct

from keel.mesh.etcd_ids import member_name
from keel.mesh.etcdpki import certs, profile
from keel.mesh.etcdpki.certs import Authority, Generation, PublicKey, PublicKeyHash
from keel.mesh.etcdpki.profile import (
    BACKDATED,
    CertificateKind,
    Template,
    profile_check,
    template_for,
)
from keel.results.errors import Internal, PkiRejected
from keel.values.types import MeshId, Secret

SERIAL_BYTES = 20
"""The number of random bytes that the `serial` argument of each function must have."""
MAX_REQUEST_BYTES = 2048
"""The size limit of a certificate request. keel's requests are below 1200 bytes, even with RSA."""
MAX_CHAIN = 3
"""The most certificates that a credential may have above its leaf. keel uses at most one."""
SERVER_BACKDATED = timedelta(days=1)  # keel cannot check the clocks of etcd's clients


class Request(Struct, frozen=True, kw_only=True):
    """A certificate request that `check_request` has verified.

    `der` is the request, `public` is its public key, and `key` is the SHA-256 hash of that key in
    hex.
    """

    der: bytes
    key: PublicKeyHash
    public: PublicKey


class Credential(Struct, frozen=True, kw_only=True):
    """The certificates and the private key for one end of a TLS connection.

    `chain` has the certificates above the leaf, without the root.
    """

    leaf: x509.Certificate
    chain: tuple[x509.Certificate, ...]
    key: Secret


def new_root(
    mesh: MeshId, generation: Generation, *, key: Secret, serial: bytes, now: datetime
) -> x509.Certificate:
    """Create the self-signed root certificate of a mesh, valid for ROOT_LIFE.

    `key` is the root's private key, and decides the key type. `serial` is SERIAL_BYTES random
    bytes.
    """
    template = template_for(CertificateKind.ROOT, mesh, generation.number)
    public = certs.load_key(key).public_key()
    now = now.astimezone(UTC)
    validity = now - BACKDATED, now + template.life
    root = _sign(template, public, key, template.subject, validity, serial)
    profile_check(CertificateKind.ROOT, root, root, address=None)
    return root


def new_request(key: Secret, address: IPv6Address) -> bytes:
    """Create a certificate request for the member at `address`, and return the request as DER."""
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(certs.common_name(member_name(address)))
        .sign(certs.load_key(key), hashes.SHA256())
    )
    return request.public_bytes(serialization.Encoding.DER)


def check_request(raw: bytes) -> Request:
    """Parse a DER certificate request, and verify its signature.

    Raises PkiRejected unless the request is signed by its own P-256 or RSA 4096 key, with SHA-256.
    """
    certs.check_size("request-size", raw, MAX_REQUEST_BYTES)
    with certs.parsing("request-form", "a DER certificate request"):
        request = x509.load_der_x509_csr(raw)
        public = request.public_key()
        algorithm = request.signature_algorithm_oid
    kind = certs.key_algorithm(public)
    if not isinstance(public, PublicKey) or kind is None:
        raise PkiRejected("request-key", got="another key type", expected="P-256 or RSA 4096")
    if algorithm != certs.SIGNATURES[kind] or not request.is_signature_valid:
        raise PkiRejected(
            "request-signature",
            got="an invalid signature or another algorithm",
            expected="a SHA-256 signature by the key in the request",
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
    """Sign the intermediate certificate of the member at `address`, for the key in `request`.

    The certificate is valid for INTERMEDIATE_LIFE, or until the root expires. Its name constraints
    permit only `address` and ::1. `number` counts the intermediates of this member from 1, and
    becomes part of the subject. Raises PkiRejected for a bad request, or if the root is not valid
    at `now`.
    """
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
    in_domain: bool = False,
) -> x509.Certificate:
    """Sign a leaf of kind PROGRAM or SERVER directly with the root, for the key in `request`.

    `name` is the name of the program, or for SERVER the name of the member. `life` shortens the
    default validity of one year. `in_domain` adds the name NAME.keel to a SERVER certificate.
    """
    public = check_request(request).public
    return _issue(kind, public, root, address, serial, now, name, life, in_domain=in_domain)


def member_leaf(
    intermediate: Authority, *, key: Secret, address: IPv6Address, serial: bytes, now: datetime
) -> x509.Certificate:
    """Issue the certificate that a member's etcd presents as a server and as a client.

    The certificate is for `key`, and names `address` and ::1. It is valid for LEAF_LIFE, or until
    the intermediate expires. Raises PkiRejected if the intermediate is not valid at `now`, or is
    for another address.
    """
    public = certs.load_key(key).public_key()
    return _issue(CertificateKind.MEMBER, public, intermediate, address, serial, now)


def client_leaf(
    intermediate: Authority, *, key: Secret, address: IPv6Address, serial: bytes, now: datetime
) -> x509.Certificate:
    """Issue the certificate with which a member sends requests to etcd.

    The certificate is for `key`. It contains no IP address, so etcd's peer port rejects it. Its
    validity and the errors are those of `member_leaf`.
    """
    public = certs.load_key(key).public_key()
    return _issue(CertificateKind.CLIENT, public, intermediate, address, serial, now)


def encode_credential(credential: Credential) -> Secret:
    """Return the leaf, the chain and the key as one PEM file, which one rename can replace."""
    certificates = b"".join(map(certs.pem, (credential.leaf, *credential.chain)))
    return Secret(certificates + credential.key.reveal())


def parse_credential(raw: Secret) -> Credential:
    """Parse the output of `encode_credential`. The chain is not verified.

    Raises PkiRejected for any other encoding, or if the key does not match the leaf.
    """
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
    *,
    in_domain: bool = False,
) -> x509.Certificate:
    parent = issuer.certificate
    now = now.astimezone(UTC)
    first = parent.not_valid_before_utc
    last = parent.not_valid_after_utc
    if not first <= now < last:
        expected = f"a time from {first:%FT%TZ} to {last:%FT%TZ}, when the issuer is valid"
        raise PkiRejected("issuer-dates", got=f"the time {now:%FT%TZ}", expected=expected)
    certs.check_key(issuer.key, parent)
    mesh, generation = certs.parse_root_name(parent.issuer)
    template = template_for(kind, mesh, generation, address, name, in_domain=in_domain)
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
    number = int.from_bytes(serial, "big") >> 1  # DER would read the top bit as the sign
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
