"""Parses certificates and keys, builds their names, and signs records with a root's key.

Invariants:
* (F1) Input is checked for its size first, and is then parsed completely. So a bad field raises
  PkiRejected here, and not where the field is first used.
* PEM is accepted only in the form that keel writes. Any other form counts as damage.
* Only a root signs records, and only with the key of its own certificate.
"""

import functools
import hashlib
import re
from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from ipaddress import IPv6Address
from typing import NewType, TypeVar, cast

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from cryptography.x509.oid import SignatureAlgorithmOID
from msgspec import Struct

from keel.results.errors import Internal, PkiRejected
from keel.values.types import Fingerprint, MeshId, Secret

Serial = NewType("Serial", str)  # 40 hex digits
PublicKeyHash = NewType("PublicKeyHash", str)  # SHA-256 of a SubjectPublicKeyInfo, in hex
T = TypeVar("T", bound=x509.ExtensionType)

MAX_CERTIFICATE_BYTES = 4096  # keel's certificates are below 800 bytes, or 2 KiB with RSA
MAX_KEY_BYTES = 4096
MAX_GENERATION = 999_999  # the name of a root has room for six digits
RSA_BITS = 4096
KEY_ENTROPY_BYTES = 40  # FIPS 186-5 A.2.1: 64 bits more than the order, to avoid a bias
P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551

PARSE_ERRORS = (
    ValueError,
    TypeError,
    KeyError,  # cryptography 43: a string in a name with an unknown ASN.1 tag
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)

_ROOT_NAME = re.compile(r"CN=([0-9a-f]{32}) etcd root g([1-9][0-9]{0,5}),O=keel")

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey


class Algorithm(StrEnum):
    """The key type of a root and of all certificates below that root."""

    P256 = "p256"
    RSA4096 = "rsa4096"


SIGNATURES = {
    Algorithm.P256: SignatureAlgorithmOID.ECDSA_WITH_SHA256,
    Algorithm.RSA4096: SignatureAlgorithmOID.RSA_WITH_SHA256,
}


class Generation(Struct, frozen=True, kw_only=True):
    """Identifies a root. `number` is part of the root's name, and grows with each new root.

    `algorithm` only describes the root's key. `new_root` uses the type of the key that it is given.
    """

    number: int
    algorithm: Algorithm = Algorithm.P256


class Authority(Struct, frozen=True, kw_only=True):
    """A CA certificate (a root or an intermediate) with its private key."""

    certificate: x509.Certificate
    key: Secret


def new_key(entropy: Secret) -> Secret:
    """Derive a P-256 key from random bytes, and return the key as PKCS #8 PEM."""
    raw = entropy.reveal()
    if len(raw) != KEY_ENTROPY_BYTES or len(set(raw)) == 1:
        raise Internal(f"a key needs {KEY_ENTROPY_BYTES} random bytes")
    scalar = int.from_bytes(raw, "big") % (P256_ORDER - 1) + 1
    return key_pem(ec.derive_private_key(scalar, ec.SECP256R1()))


def load_key(secret: Secret) -> PrivateKey:
    raw = secret.reveal()
    expected = "a P-256 or RSA 4096 key as unencrypted PKCS #8 PEM"
    check_size("key", raw, MAX_KEY_BYTES)
    try:
        # Validating an RSA key takes 0.7 s, and keel generated this key.
        key = serialization.load_pem_private_key(raw, None, unsafe_skip_rsa_key_validation=True)
    except PARSE_ERRORS:  # not chained: the library's message may quote the key
        raise PkiRejected("key", got="data that is not a key", expected=expected) from None
    if not isinstance(key, PrivateKey) or key_algorithm(key.public_key()) is None:
        raise PkiRejected("key", got="another key type", expected=expected)
    if key_pem(key) != secret:
        raise PkiRejected("key", got="another encoding of the key", expected=expected)
    return key


def key_algorithm(key: object) -> Algorithm | None:
    """Return the type of a public key, or None for a type that keel does not use."""
    if isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ec.SECP256R1):
        return Algorithm.P256
    if isinstance(key, rsa.RSAPublicKey) and key.key_size == RSA_BITS:
        return Algorithm.RSA4096
    return None


def algorithm_of(certificate: x509.Certificate) -> Algorithm:
    algorithm = key_algorithm(certificate.public_key())
    if algorithm is None:
        raise Internal("a certificate has an unsupported key type")
    return algorithm


def key_matches(key: Secret, certificate: x509.Certificate) -> bool:
    return load_key(key).public_key() == certificate.public_key()


def check_key(key: Secret, certificate: x509.Certificate) -> None:
    if not key_matches(key, certificate):
        raise PkiRejected("key-match", got="another key", expected="the key of the certificate")


def public_key_hash(of: x509.Certificate | x509.CertificateSigningRequest) -> PublicKeyHash:
    der = of.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return PublicKeyHash(hashlib.sha256(der).hexdigest())


@functools.lru_cache(maxsize=256)
def parse_certificate(raw: bytes) -> x509.Certificate:
    check_size("certificate", raw, MAX_CERTIFICATE_BYTES)
    with parsing("certificate", "one DER certificate"):
        certificate = x509.load_der_x509_certificate(raw)
        # The library parses lazily, so read every field once (F1).
        _ = certificate.version, certificate.serial_number, certificate.subject, certificate.issuer
        _ = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        _ = certificate.signature_algorithm_oid, certificate.extensions, certificate.public_key()
    return certificate


def der(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.DER)


def pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.PEM)


def parse_pem_certificates(raw: bytes, *, most: int) -> tuple[x509.Certificate, ...]:
    expected = f"only 1 to {most} complete certificates, in lines of 64 characters that end in LF"
    check_size("pem", raw, most * 2 * MAX_CERTIFICATE_BYTES)
    with parsing("pem", expected):
        ders = [der(certificate) for certificate in x509.load_pem_x509_certificates(raw)]
    certificates = tuple(map(parse_certificate, ders))
    if len(certificates) > most or b"".join(map(pem, certificates)) != raw:
        raise PkiRejected("pem", got="another encoding or extra data", expected=expected)
    return certificates


def parse_authority(raw: bytes, key: Secret) -> Authority:
    (certificate,) = parse_pem_certificates(raw, most=1)
    check_key(key, certificate)
    return Authority(certificate=certificate, key=key)


def fingerprint(certificate: x509.Certificate) -> Fingerprint:
    return Fingerprint(hashlib.sha256(der(certificate)).hexdigest())


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, ValueError, TypeError):
        return False
    return True


def find_extension(certificate: x509.Certificate, kind: type[T]) -> T | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def serial_of(certificate: x509.Certificate) -> Serial:
    return format_serial(certificate.serial_number)


def format_serial(number: int) -> Serial:
    return Serial(f"{number:040x}")


def root_name(mesh: MeshId, generation: int) -> x509.Name:
    return x509.Name.from_rfc4514_string(f"CN={mesh} etcd root g{generation},O=keel")


def common_name(text: str) -> x509.Name:
    return x509.Name.from_rfc4514_string(f"CN={text}")


def client_uri(mesh: MeshId, address: IPv6Address) -> str:
    """Return the URI that names a member in a client certificate. Its host does not resolve."""
    return f"https://{mesh}.keel.internal/member/{address.packed.hex()}"


def program_uri(mesh: MeshId, address: IPv6Address, name: str) -> str:
    return f"{client_uri(mesh, address)}/{name}"


def mesh_of(root: x509.Certificate) -> MeshId:
    return parse_root_name(root.subject)[0]


def generation_of(root: x509.Certificate) -> int:
    return parse_root_name(root.subject)[1]


def parse_root_name(name: x509.Name) -> tuple[MeshId, int]:
    """Return the mesh and the generation that a root's name contains."""
    text = name.rfc4514_string()
    match = _ROOT_NAME.fullmatch(text)
    if not match:
        raise PkiRejected("subject", got=text, expected="CN=<mesh> etcd root g<number>,O=keel")
    return MeshId(match[1]), int(match[2])


def sign_with_root(root: Authority, message: bytes) -> bytes:
    is_root = root.certificate.subject == root.certificate.issuer
    if not is_root or not key_matches(root.key, root.certificate):
        raise Internal("a record must be signed by a root, with that root's key")
    key = load_key(root.key)
    if isinstance(key, rsa.RSAPrivateKey):
        return key.sign(message, padding.PKCS1v15(), hashes.SHA256())
    return key.sign(message, ec.ECDSA(hashes.SHA256()))


def verify_root_signature(root: x509.Certificate, message: bytes, signature: bytes) -> bool:
    """Return whether the root signed the message.

    The caller must check the root against the profile, and decide whether to trust that root.
    """
    key = cast(PublicKey, root.public_key())
    try:
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, message, padding.PKCS1v15(), hashes.SHA256())
        else:
            key.verify(signature, message, ec.ECDSA(hashes.SHA256()))
    except InvalidSignature:
        return False
    return True


def key_pem(key: PrivateKey) -> Secret:
    return Secret(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


@contextmanager
def parsing(check: str, expected: str) -> Iterator[None]:
    """Turn the library's parse errors into PkiRejected."""
    try:
        yield
    except (*PARSE_ERRORS, x509.ExtensionNotFound) as error:
        raise PkiRejected(check, got="data that cannot be parsed", expected=expected) from error


def check_size(check: str, raw: bytes, limit: int) -> None:
    if len(raw) > limit:
        raise PkiRejected(check, got=f"{len(raw)} bytes", expected=f"at most {limit}")
