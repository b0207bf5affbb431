"""Builds and verifies the certificate revocation list (CRL).

Invariants:
* One CRL lists the serials of all roots. etcd reads a single file and compares only serials.
* A CRL is accepted only if one of the given roots signed it.
* A CRL never lists a root. etcd would reject only those chains that happen to include the root.
* A CRL stays in force after its nextUpdate. Its age only causes a warning.
"""

import functools
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from itertools import chain

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from msgspec import Struct

from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Authority, Serial
from keel.mesh.etcdpki.profile import BACKDATED, MAX_SERIAL_BITS
from keel.results.errors import Internal, PkiRejected
from keel.values.types import Fingerprint

CRL_LIFE = timedelta(days=30)
MAX_CRL_BYTES = 1 << 20  # about 20,000 entries; a roster record has a lower limit


class Reason(StrEnum):
    UNSPECIFIED = "unspecified"
    SUPERSEDED = "superseded"
    CESSATION = "cessationOfOperation"
    CA_COMPROMISE = "cACompromise"
    KEY_COMPROMISE = "keyCompromise"


class Revoked(Struct, frozen=True, kw_only=True):
    serial: Serial
    reason: Reason
    at: datetime


class Crl(Struct, frozen=True, kw_only=True):
    """A verified CRL. `signer` is the fingerprint of the root that signed the CRL."""

    der: bytes
    number: int
    this_update: datetime
    next_update: datetime
    signer: Fingerprint
    revoked: tuple[Revoked, ...]

    def revokes(self, certificate: x509.Certificate) -> bool:
        serial = certs.serial_of(certificate)
        return any(entry.serial == serial for entry in self.revoked)


def unite(*sets: Iterable[Revoked]) -> tuple[Revoked, ...]:
    """Return the earliest entry for each serial, sorted by serial."""
    entries = sorted(chain(*sets), key=lambda entry: (entry.at, entry.reason), reverse=True)
    earliest = {entry.serial: entry for entry in entries}
    return tuple(earliest[serial] for serial in sorted(earliest))


def new_crl(root: Authority, revoked: Iterable[Revoked], *, number: int, now: datetime) -> bytes:
    """Sign a CRL with these entries, and return the CRL as DER."""
    if number < 1 or not certs.key_matches(root.key, root.certificate):
        raise Internal("a CRL needs a positive number, and the key of its root")
    now = now.astimezone(UTC).replace(microsecond=0)
    entries = unite(revoked)
    if certs.serial_of(root.certificate) in {entry.serial for entry in entries}:
        raise PkiRejected("crl-root", got="the root's serial", expected="only issued serials")
    key = certs.load_key(root.key)
    start = max(now - BACKDATED, root.certificate.not_valid_before_utc)  # the clock may be behind
    return (
        # add_revoked_certificate would copy the list for each entry.
        x509.CertificateRevocationListBuilder(revoked_certificates=list(map(_build_entry, entries)))
        .issuer_name(root.certificate.subject)
        .last_update(start)
        .next_update(max(now, start) + CRL_LIFE)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), False)
        .add_extension(x509.CRLNumber(number), False)
        .sign(key, hashes.SHA256())
        .public_bytes(serialization.Encoding.DER)
    )


def read_crl(raw: bytes, roots: Sequence[x509.Certificate]) -> Crl:
    """Parse a DER CRL, and verify that one of the roots signed it. Raises PkiRejected."""
    certs.check_size("crl-size", raw, MAX_CRL_BYTES)
    return _read(raw, tuple(roots))


@functools.lru_cache(maxsize=4)  # a pass reads the same CRL many times
def _read(raw: bytes, roots: tuple[x509.Certificate, ...]) -> Crl:
    with certs.parsing("crl-form", "one DER CRL"):
        crl = x509.load_der_x509_crl(raw)
        if not raw.endswith(b"\0" + crl.signature):
            # A BIT STRING with unused bits would be a second encoding of the same signature.
            raise PkiRejected("crl-form", got="unused bits in the signature", expected="none")
        signer = _find_signer(crl, roots)
        for check, holds, expected in _rules(crl, signer, roots):
            if not holds:
                raise PkiRejected(check, got="a CRL of another form", expected=expected)
        return Crl(
            der=raw,
            number=crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number,
            this_update=crl.last_update_utc,
            next_update=crl.next_update_utc or crl.last_update_utc,
            signer=certs.fingerprint(signer),
            revoked=tuple(_read_entry(entry) for entry in crl),
        )


def _rules(
    crl: x509.CertificateRevocationList, signer: x509.Certificate, roots: Sequence[x509.Certificate]
) -> Iterator[tuple[str, bool, str]]:
    """Yield the name of each rule, whether the rule holds, and what the rule expects.

    The rules are strict because etcd receives the same bytes.
    """
    algorithm = certs.SIGNATURES[certs.algorithm_of(signer)]
    yield "crl-algorithm", crl.signature_algorithm_oid == algorithm, "the algorithm of the root"
    next_update = crl.next_update_utc
    in_order = next_update is not None and next_update > crl.last_update_utc
    yield "crl-dates", in_order, "a nextUpdate after thisUpdate"
    present = {type(entry.value): entry.critical for entry in crl.extensions}
    wanted = {x509.CRLNumber: False, x509.AuthorityKeyIdentifier: False}
    yield "crl-extensions", present == wanted, "CRL number and key identifier, neither critical"
    key_id = crl.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    own = certs.find_extension(signer, x509.AuthorityKeyIdentifier)  # a root is its own issuer
    yield "crl-key-identifier", key_id == own, "the key identifier of the root"
    number = crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number
    yield "crl-number", 0 < number < 1 << MAX_SERIAL_BITS, "a positive number of at most 20 octets"
    serials = {entry.serial_number for entry in crl}
    unique = len(serials) == len(crl)
    in_range = all(0 < serial < 1 << MAX_SERIAL_BITS for serial in serials)
    critical = any(extension.critical for entry in crl for extension in entry.extensions)
    well_formed = unique and in_range and not critical
    yield "crl-entry", well_formed, "unique positive serials without critical extensions"
    yield "crl-root", serials.isdisjoint(root.serial_number for root in roots), "no root's serial"


def is_crl(raw: bytes) -> bool:
    """Return whether the bytes parse as a CRL. The signature is not checked."""
    try:
        x509.load_der_x509_crl(raw)
    except certs.PARSE_ERRORS:
        return False
    return True


def _build_entry(revoked: Revoked) -> x509.RevokedCertificate:
    date = revoked.at.astimezone(UTC).replace(microsecond=0, tzinfo=None)
    builder = x509.RevokedCertificateBuilder(int(revoked.serial, 16), date)
    if revoked.reason is not Reason.UNSPECIFIED:  # RFC 5280 5.3.1
        builder = builder.add_extension(x509.CRLReason(x509.ReasonFlags(revoked.reason)), False)
    return builder.build()


def _find_signer(
    crl: x509.CertificateRevocationList, roots: Sequence[x509.Certificate]
) -> x509.Certificate:
    for root in roots:
        public = root.public_key()
        named = root.subject.public_bytes() == crl.issuer.public_bytes()
        if named and isinstance(public, certs.PublicKey) and crl.is_signature_valid(public):
            return root
    raise PkiRejected(
        "crl-signer", got=crl.issuer.rfc4514_string(), expected="one of the trusted roots"
    )


def _read_entry(entry: x509.RevokedCertificate) -> Revoked:
    values = (extension.value for extension in entry.extensions)
    flags = [value.reason.value for value in values if isinstance(value, x509.CRLReason)]
    return Revoked(
        serial=certs.format_serial(entry.serial_number),
        reason=next((reason for reason in Reason if reason in flags), Reason.UNSPECIFIED),
        at=entry.revocation_date_utc,
    )
