"""Encodes and parses the trust file, which lists the roots that etcd trusts.

Invariants:
* The file contains only roots. With an intermediate in the file, etcd would accept chains that omit
  the intermediate, and revoking that intermediate would have no effect.
* The file has one root, or two during a rotation. Two roots are of the same mesh and of different
  generations.
* Each set of roots has one encoding, with the newest root first. etcd 3.5.16 silently skips a
  damaged block, so any other encoding is an error here.
"""

import functools
from collections.abc import Iterable

from cryptography import x509

from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind, profile_check
from keel.results.errors import PkiRejected
from keel.values.types import Fingerprint

MAX_ROOTS = 2


def encode_bundle(roots: Iterable[x509.Certificate]) -> bytes:
    return b"".join(certs.pem(root) for root in _check_and_sort(roots))


@functools.lru_cache(maxsize=4)
def parse_bundle(raw: bytes) -> tuple[x509.Certificate, ...]:
    roots = certs.parse_pem_certificates(raw, most=MAX_ROOTS)
    if roots != _check_and_sort(roots):
        raise PkiRejected(
            "bundle-order", got="the older root first", expected="the newer root first"
        )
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
        raise PkiRejected("bundle-generation", got="a generation twice", expected="each one once")
    if len({certs.mesh_of(root) for root in ordered}) != 1:
        raise PkiRejected("bundle-mesh", got="roots of two meshes", expected="roots of one mesh")
    return tuple(ordered)
