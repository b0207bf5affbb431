"""The ledger, grants.jsonl, is the signer's log of signed certificates and of revocations.

Invariants:
* (L1) A line is on disk before its certificate is sent.
* A revocation is a new line. It changes and removes no earlier line.
* (L2) A key belongs permanently to the first address that the key was certified for.
* A revocation with a serial covers that certificate. A revocation without a serial covers all
  earlier certificates of the member, under every root.
"""

import contextlib
from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from functools import cached_property
from ipaddress import IPv6Address
from pathlib import Path

from cryptography import x509
from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.results.errors import BadValue, StateCorrupt
from keel.values.record_types import StateRecord
from keel.values.types import SigningKey


class Event(StrEnum):
    GRANTED = "granted"  # an intermediate certificate
    CREDENTIAL = "credential"  # a certificate for a program or for etcd's client port
    REVOKED = "revoked"


class GrantLine(StateRecord, frozen=True, kw_only=True):
    """One line of the ledger. `name` is the name of a program."""

    event: Event
    address: IPv6Address
    ed25519: SigningKey
    time: datetime
    serial: certs.Serial | None = None
    generation: int | None = None
    csr_key: certs.PublicKeyHash | None = None
    not_after: datetime | None = None
    intermediate: bytes | None = None
    credential: bytes | None = None
    name: str | None = None
    reason: Reason | None = None

    def __post_init__(self) -> None:
        if self.event is Event.REVOKED:
            return
        certificate = self.intermediate if self.event is Event.GRANTED else self.credential
        if None in (self.serial, self.csr_key, self.not_after, certificate):
            raise ValueError(
                f"a {self.event} line needs serial, csr_key, not_after and a certificate"
            )


def line_of(
    event: Event,
    certificate: x509.Certificate,
    address: IPv6Address,
    key: SigningKey,
    time: datetime,
    name: str | None = None,
) -> GrantLine:
    """Return the line that records a signed certificate."""
    raw = certs.der(certificate)
    return GrantLine(
        event=event,
        address=address,
        ed25519=key,
        time=time,
        serial=certs.serial_of(certificate),
        generation=certs.parse_root_name(certificate.issuer)[1],
        csr_key=certs.public_key_hash(certificate),
        not_after=certificate.not_valid_after_utc,
        intermediate=raw if event is Event.GRANTED else None,
        credential=raw if event is Event.CREDENTIAL else None,
        name=name,
    )


class Ledger(Struct, frozen=True, kw_only=True, dict=True):
    lines: tuple[GrantLine, ...] = ()

    @cached_property
    def revoked(self) -> Mapping[certs.Serial, Revoked]:
        """The entries for the CRL. If a serial was revoked twice, the first revocation counts."""
        revoked: dict[certs.Serial, Revoked] = {}
        for index, line in enumerate(self.lines):
            if line.event is not Event.REVOKED:
                continue
            earlier = [old.serial for old in self.lines[:index] if old.ed25519 == line.ed25519]
            reason = line.reason or Reason.UNSPECIFIED
            for serial in [line.serial] if line.serial else filter(None, earlier):
                revoked.setdefault(serial, Revoked(serial=serial, reason=reason, at=line.time))
        return revoked

    @cached_property
    def withdrawn(self) -> frozenset[certs.Serial]:
        """The serials that were revoked for another reason than being superseded."""
        entries = self.revoked.values()
        return frozenset(entry.serial for entry in entries if entry.reason is not Reason.SUPERSEDED)


def read_ledger(path: Path, raw: bytes | None) -> Ledger:
    """Parse the ledger. An incomplete last line is ignored: its certificate was not sent (L1)."""
    lines = []
    for number, line in enumerate((raw or b"").split(b"\n")[:-1], 1):
        try:
            lines.append(_parse(line))
        except BadValue as error:
            raise StateCorrupt(path, f"line {number}: {error.summary()}") from error
    return Ledger(lines=tuple(lines))


def readable_lines(raw: bytes) -> bytes:
    """Return the lines of a damaged ledger that can still be parsed."""
    readable = []
    for line in raw.split(b"\n"):
        with contextlib.suppress(BadValue):
            _parse(line)
            readable.append(line + b"\n")
    return b"".join(readable)


def granted_to(ledger: Ledger, key: SigningKey) -> tuple[GrantLine, ...]:
    """Return every grant of the member, oldest first, including revoked grants."""
    return tuple(
        line for line in ledger.lines if line.event is Event.GRANTED and line.ed25519 == key
    )


def live_grant(ledger: Ledger, key: SigningKey) -> GrantLine | None:
    """Return the member's newest grant that is not revoked.

    A rollback revokes only the newest grant. A member that was restored since has an older one.
    """
    grants = reversed(granted_to(ledger, key))
    return next((line for line in grants if line.serial not in ledger.revoked), None)


def has_unrevoked(ledger: Ledger, key: SigningKey) -> bool:
    """Return whether the member has a grant or any other certificate that is not revoked."""
    serials = (line.serial for line in ledger.lines if line.ed25519 == key and line.serial)
    return any(serial not in ledger.revoked for serial in serials)


def first_granted(ledger: Ledger, key: SigningKey) -> datetime | None:
    """Return the time of the member's first grant that was not withdrawn.

    This time orders the members in a bootstrap and in the queue of learners.
    """
    grants = granted_to(ledger, key)
    return next((line.time for line in grants if line.serial not in ledger.withdrawn), None)


def unexpired_credentials(
    ledger: Ledger, now: datetime, address: IPv6Address | None = None
) -> tuple[GrantLine, ...]:
    """Return the unexpired certificates of programs and client ports, including revoked ones."""
    issued = (line for line in ledger.lines if line.event is Event.CREDENTIAL)
    unexpired = (line for line in issued if line.not_after and line.not_after > now)
    return tuple(line for line in unexpired if address in (None, line.address))


def valid_credentials(
    ledger: Ledger, now: datetime, address: IPv6Address | None = None
) -> tuple[GrantLine, ...]:
    """Return the certificates of programs that are neither expired nor revoked."""
    unexpired = unexpired_credentials(ledger, now, address)
    return tuple(line for line in unexpired if line.name and line.serial not in ledger.revoked)


def owner_of(ledger: Ledger, csr_key: certs.PublicKeyHash) -> IPv6Address | None:
    """Return the address that the key belongs to, if the key was ever certified (L2)."""
    return next((line.address for line in ledger.lines if line.csr_key == csr_key), None)


def expired_serials(ledger: Ledger, by: datetime) -> frozenset[certs.Serial]:
    return frozenset(
        line.serial
        for line in ledger.lines
        if line.serial and line.not_after and line.not_after < by
    )


def _parse(raw: bytes) -> GrantLine:
    return codec.loads(GrantLine, raw, max_bytes=64 * 1024, unknown=codec.Unknown.KEEP)
