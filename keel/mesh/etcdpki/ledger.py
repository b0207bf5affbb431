"""grants.jsonl: the signer's log of every certificate that a root signed, and of revocations.

A line is on disk before its certificate is sent, and is never removed.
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

from keel import codec
from keel.errors import BadValue, StateCorrupt
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.record_types import StateRecord
from keel.types import SigningKey


class Event(StrEnum):
    GRANTED = "granted"  # an intermediate
    CREDENTIAL = "credential"  # a certificate for a program or for etcd's client port
    REVOKED = "revoked"


class GrantLine(StateRecord, frozen=True, kw_only=True):
    """`name` is a program's. A revocation without `serial` covers all earlier certificates of the
    member."""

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
            raise ValueError(f"a line of {self.event} has serial, csr_key, not_after, certificate")


def line_of(
    event: Event,
    certificate: x509.Certificate,
    address: IPv6Address,
    key: SigningKey,
    time: datetime,
    name: str | None = None,
) -> GrantLine:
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
        """The entries for the CRL. The first revocation of a serial wins."""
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
        """The serials that were revoked and not merely superseded."""
        entries = self.revoked.values()
        return frozenset(entry.serial for entry in entries if entry.reason is not Reason.SUPERSEDED)


def read_ledger(path: Path, raw: bytes | None) -> Ledger:
    """A torn last line is ignored: its certificate was never sent."""
    lines = []
    for number, line in enumerate((raw or b"").split(b"\n")[:-1], 1):
        try:
            lines.append(_parse(line))
        except BadValue as error:
            raise StateCorrupt(path, f"line {number}: {error.summary()}") from error
    return Ledger(lines=tuple(lines))


def readable_lines(raw: bytes) -> bytes:
    readable = []
    for line in raw.split(b"\n"):
        with contextlib.suppress(BadValue):
            _parse(line)
            readable.append(line + b"\n")
    return b"".join(readable)


def granted_to(ledger: Ledger, key: SigningKey) -> tuple[GrantLine, ...]:
    """Every grant of the member, oldest first, revoked ones included."""
    return tuple(
        line for line in ledger.lines if line.event is Event.GRANTED and line.ed25519 == key
    )


def live_grant(ledger: Ledger, key: SigningKey) -> GrantLine | None:
    """The newest grant of the member, unless it was revoked."""
    newest = granted_to(ledger, key)[-1:]
    return next((line for line in newest if line.serial not in ledger.revoked), None)


def has_unrevoked(ledger: Ledger, key: SigningKey) -> bool:
    """Whether any certificate of the member is not revoked. The newest grant does not tell: the
    rollback of a rotation revokes the newest grant and leaves the older ones valid."""
    serials = (line.serial for line in ledger.lines if line.ed25519 == key and line.serial)
    return any(serial not in ledger.revoked for serial in serials)


def first_granted(ledger: Ledger, key: SigningKey) -> datetime | None:
    """Since when the member has had a grant. This orders a bootstrap and the queue of learners."""
    grants = granted_to(ledger, key)
    return next((line.time for line in grants if line.serial not in ledger.withdrawn), None)


def unexpired_credentials(
    ledger: Ledger, now: datetime, address: IPv6Address | None = None
) -> tuple[GrantLine, ...]:
    """Unexpired certificates of programs and client ports, revoked ones included."""
    issued = (line for line in ledger.lines if line.event is Event.CREDENTIAL)
    unexpired = (line for line in issued if line.not_after and line.not_after > now)
    return tuple(line for line in unexpired if address in (None, line.address))


def valid_credentials(
    ledger: Ledger, now: datetime, address: IPv6Address | None = None
) -> tuple[GrantLine, ...]:
    """The certificates of programs that are neither expired nor revoked."""
    unexpired = unexpired_credentials(ledger, now, address)
    return tuple(line for line in unexpired if line.name and line.serial not in ledger.revoked)


def owner_of(ledger: Ledger, csr_key: certs.PublicKeyHash) -> IPv6Address | None:
    """A key belongs for good to the first address that it was certified for."""
    return next((line.address for line in ledger.lines if line.csr_key == csr_key), None)


def expired_serials(ledger: Ledger, by: datetime) -> frozenset[certs.Serial]:
    return frozenset(
        line.serial
        for line in ledger.lines
        if line.serial and line.not_after and line.not_after < by
    )


def _parse(raw: bytes) -> GrantLine:
    return codec.loads(GrantLine, raw, max_bytes=64 * 1024, strict=False)
