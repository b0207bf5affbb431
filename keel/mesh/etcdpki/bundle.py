"""The trust file: one root, or two during a rotation, newest first.

It never holds an intermediate: etcd would then accept chains that omit it, which defeats its
revocation. etcd silently skips a damaged block, so any other encoding is an error here.
"""

import functools
from collections.abc import Iterable

from cryptography import x509

from keel.errors import PkiRejected
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind, profile_check
from keel.types import Fingerprint

MAX_ROOTS = 2


def encode_bundle(roots: Iterable[x509.Certificate]) -> bytes:
    return b"".join(certs.pem(root) for root in _check_and_sort(roots))


@functools.lru_cache(maxsize=4)
def parse_bundle(raw: bytes) -> tuple[x509.Certificate, ...]:
    roots = certs.parse_pem_certificates(raw, most=MAX_ROOTS)
    if roots != _check_and_sort(roots):
        raise PkiRejected("bundle-order", got="older first", expected="the newest generation first")
    return roots


def from_der(ders: tuple[bytes, ...]) -> tuple[x509.Certificate, ...]:
    return _check_and_sort(map(certs.parse_certificate, ders))


def fingerprints(roots: Iterable[x509.Certificate]) -> frozenset[Fingerprint]:
    return frozenset(certs.fingerprint(root) for root in roots)


def _check_and_sort(roots: Iterable[x509.Certificate]) -> tuple[x509.Certificate, ...]:
    ordered = sorted(roots, key=certs.generation_of, reverse=True)
    if not 1 <= len(ordered) <= MAX_ROOTS:
        raise PkiRejected("bundle-size", got=f"{len(ordered)} roots", expected=f"1 to {MAX_ROOTS}")
    for root in ordered:
        profile_check(CertificateKind.ROOT, root, root, address=None)
    if len({certs.generation_of(root) for root in ordered}) != len(ordered):
        raise PkiRejected("bundle-generation", got="one twice", expected="each generation once")
    if len({certs.mesh_of(root) for root in ordered}) != 1:
        raise PkiRejected("bundle-mesh", got="roots of two meshes", expected="one mesh's")
    return tuple(ordered)
