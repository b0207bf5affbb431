"""Factories of keys, certificates and chains: a fixed clock, one key for each label."""

import functools
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from ipaddress import IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from keel.mesh import etcdpki
from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.certs import Algorithm, Authority, Generation
from keel.mesh.etcdpki.profile import CertificateKind
from keel.values.types import MeshId, Secret
from tests.fakes.clock import SeededChance

NOW = datetime(2026, 12, 1, 12, 0, 0, tzinfo=UTC)
MESH = MeshId("0123456789abcdef" * 2)
OTHER_MESH = MeshId("fedcba9876543210" * 2)
ADDRESS = IPv6Address("fd0a:1b2c:3d4e:0:1122:3344:5566:7788")
OTHER_ADDRESS = IPv6Address("fd0a:1b2c:3d4e:0:99aa:bbcc:ddee:ff00")


def bytes_of(label: str, size: int) -> bytes:
    return hashlib.shake_256(label.encode()).digest(size)


@functools.cache
def key(label: str, algorithm: Algorithm = Algorithm.P256) -> Secret:
    if algorithm is Algorithm.RSA4096:
        return SeededChance.rsa_key(certs.RSA_BITS)
    return certs.new_key(Secret(bytes_of(f"key {label}", certs.KEY_ENTROPY_BYTES)))


def key_under(label: str, issuer: Authority) -> Secret:
    """Return a key with the same algorithm as the issuer's key."""
    return key(label, certs.algorithm_of(issuer.certificate))


def serial(label: str) -> bytes:
    return bytes_of(f"serial {label}", etcdpki.SERIAL_BYTES)


def root(
    *,
    mesh: MeshId = MESH,
    generation: int = 1,
    now: datetime = NOW,
    algorithm: Algorithm = Algorithm.P256,
) -> Authority:
    label = f"root {mesh} {generation}"
    own = key(label, algorithm)
    certificate = etcdpki.new_root(
        mesh, Generation(number=generation), key=own, serial=serial(label), now=now
    )
    return Authority(certificate=certificate, key=own)


def intermediate(
    under: Authority | None = None,
    *,
    address: IPv6Address = ADDRESS,
    number: int = 1,
    now: datetime = NOW,
) -> Authority:
    under = under or root()
    label = f"intermediate {address} {number}"
    own = key_under(label, under)
    certificate = etcdpki.sign_intermediate(
        under,
        etcdpki.new_request(own, address),
        address=address,
        number=number,
        serial=serial(f"{label} under {certs.serial_of(under.certificate)}"),
        now=now,
    )
    return Authority(certificate=certificate, key=own)


def member(
    under: Authority | None = None, *, address: IPv6Address = ADDRESS, now: datetime = NOW
) -> Credential:
    under = under or intermediate(address=address, now=now)
    own = key_under("member", under)
    leaf = etcdpki.member_leaf(
        under, key=own, address=address, serial=serial(f"member {now}"), now=now
    )
    return Credential(leaf=leaf, chain=(under.certificate,), key=own)


def _leaf_of_root(
    kind: CertificateKind,
    under: Authority | None = None,
    *,
    name: str,
    address: IPv6Address = ADDRESS,
    now: datetime = NOW,
) -> Credential:
    under = under or root()
    own = key_under(kind.value, under)
    request, number = etcdpki.new_request(own, address), serial(f"{kind} {now}")
    leaf = etcdpki.sign_leaf(
        under, kind, request, address=address, name=name, serial=number, now=now
    )
    return Credential(leaf=leaf, chain=(), key=own)


server = functools.partial(_leaf_of_root, CertificateKind.SERVER, name="b")
program = functools.partial(_leaf_of_root, CertificateKind.PROGRAM, name="patroni")


def client(
    under: Authority | None = None, *, address: IPv6Address = ADDRESS, now: datetime = NOW
) -> Credential:
    under = under or intermediate(address=address, now=now)
    own = key_under("client", under)
    leaf = etcdpki.client_leaf(
        under, key=own, address=address, serial=serial(f"client {now}"), now=now
    )
    return Credential(leaf=leaf, chain=(under.certificate,), key=own)


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """How a deliberately wrong certificate differs from the good one that it is made from."""

    subject: x509.Name | None = None
    issuer: x509.Name | None = None
    serial: int | None = None
    not_before: datetime | None = None
    not_after: datetime | None = None
    public: object | None = None
    hash: hashes.HashAlgorithm = field(default_factory=hashes.SHA256)
    without: tuple[type[x509.ExtensionType], ...] = ()
    extensions: Mapping[type[x509.ExtensionType], tuple[bool, x509.ExtensionType]] = field(
        default_factory=dict
    )


def rebuilt(
    good: x509.Certificate, changes: Changes, *, signer: object | Secret
) -> x509.Certificate:
    """Rebuild the certificate with these changes and this signer, without checking any rule."""
    builder = (
        x509.CertificateBuilder()
        .subject_name(good.subject if changes.subject is None else changes.subject)
        .issuer_name(good.issuer if changes.issuer is None else changes.issuer)
        .public_key(changes.public or good.public_key())  # type: ignore[arg-type]
        .serial_number(changes.serial or good.serial_number)
        .not_valid_before(changes.not_before or good.not_valid_before_utc)
        .not_valid_after(changes.not_after or good.not_valid_after_utc)
    )
    kept = {
        type(each.value): (each.critical, each.value)
        for each in good.extensions
        if not isinstance(each.value, changes.without)
    }
    for critical, value in {**kept, **changes.extensions}.values():
        builder = builder.add_extension(value, critical=critical)
    private = certs.load_key(signer) if isinstance(signer, Secret) else signer
    return builder.sign(private, changes.hash)  # type: ignore[arg-type]
