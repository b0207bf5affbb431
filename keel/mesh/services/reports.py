"""What the members' registrars tell each other about their instances, and when. Pure.

The names follow these reports, and never etcd. So they need no quorum, and no program that can
write keys can redirect a name.

Invariants:
* A report is one UDP datagram. WireGuard proves its source, so it has no signature.
* (R1) A member's instances count only while both registrars hear each other.
* A lost, repeated or late report needs no special case. Each report acknowledges the listing that
  its sender has applied, and a listing is sent until it is acknowledged.
"""

import zlib
from collections.abc import Collection, Iterator, Mapping
from enum import StrEnum

from msgspec import Struct

from keel.formats import codec
from keel.mesh.membership.records import check_length
from keel.spec.model import MAX_SERVICES
from keel.values.record_types import replace
from keel.values.types import NodeName, SigningKey

MAX_REPORT_BYTES = 8192
PERIOD_SECONDS = 1.0
REPEAT_SECONDS = 0.4  # for a listing that is not acknowledged; more than a round trip
SILENCE_SECONDS = 6.0  # A lossy link must lose five reports in a row.


class Health(StrEnum):
    """The values appear in JSON."""

    HEALTHY = "healthy"
    IPV6_ONLY = "ipv6-only"
    IPV4_ONLY = "ipv4-only"
    INACTIVE = "inactive"
    STARTING = "starting"
    STOPPING = "stopping"
    REFUSED = "refused"
    TIMEOUT = "timeout"
    CHECK_FAILED = "check-failed"
    SILENT = "silent"  # This node has no report on the instance.


BY_IPV6 = frozenset({Health.HEALTHY, Health.IPV6_ONLY})
BY_IPV4 = frozenset({Health.HEALTHY, Health.IPV4_ONLY})
PASSING = BY_IPV6 | BY_IPV4

Listing = Mapping[NodeName, Health]
"""The instances of one member, by the name of the service."""


class Report(Struct, frozen=True, kw_only=True):
    hears: bool  # The sender has a recent report from the receiver.
    applied: int | None = None  # the digest of the receiver's listing in the sender's hosts file
    listing: Listing | None = None

    def __post_init__(self) -> None:
        check_length(tuple(self.listing or ()), MAX_SERVICES, "services")


class _Heard(Struct, frozen=True):
    report: Report  # the last one, with the last listing
    at: float


def digest(listing: Listing) -> int:
    return zlib.crc32(codec.dumps(listing))


class Exchange:
    """The reports of one registrar. All times are those of the monotonic clock."""

    def __init__(self, last_known: Mapping[SigningKey, Listing], now: float) -> None:
        """`last_known` bridges a restart of this registrar."""
        self._heard = {
            key: _Heard(Report(hears=True, listing=listing), now)
            for key, listing in last_known.items()
        }
        self._sent: dict[SigningKey, tuple[Report, float]] = {}
        self.offer({})

    def offer(self, own: Listing) -> None:
        self._own, self._own_digest = own, digest(own)

    def receive(self, sender: SigningKey, report: Report, now: float) -> None:
        if report.listing is None and sender in self._heard:
            report = replace(report, listing=self._heard[sender].report.listing)
        self._heard[sender] = _Heard(report, now)

    def forget_silent(self, partners: Collection[SigningKey], now: float) -> None:
        self._heard = {
            key: heard
            for key, heard in self._heard.items()
            if key in partners and now - heard.at < SILENCE_SECONDS
        }

    def listings(self) -> dict[SigningKey, Listing]:
        """Return the listings that count (R1)."""
        reports = ((key, heard.report) for key, heard in self._heard.items())
        return {key: one.listing for key, one in reports if one.hears and one.listing is not None}

    def is_acknowledged(self) -> bool:
        """Whether every member that uses this node's instances has applied the offered listing."""
        reports = (heard.report for heard in self._heard.values())
        return all(report.applied == self._own_digest for report in reports if report.hears)

    def due(
        self, partners: Collection[SigningKey], applied: Mapping[SigningKey, int], now: float
    ) -> Iterator[tuple[SigningKey, Report]]:
        """Yield the reports to send now. `applied` has the digests for the acknowledgments."""
        for key in partners:
            heard = self._heard.get(key)
            is_lacking = heard is not None and heard.report.applied != self._own_digest
            listing = self._own if is_lacking else None
            report = Report(hears=heard is not None, applied=applied.get(key), listing=listing)
            last, at = self._sent.get(key, (None, now))
            if report != last or now - at >= (REPEAT_SECONDS if is_lacking else PERIOD_SECONDS):
                self._sent[key] = (report, now)
                yield key, report
