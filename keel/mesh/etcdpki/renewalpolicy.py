"""Decides when a member's certificates are due for renewal."""

import hashlib
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct

SPREAD_SHARE = 24  # jitter is at most this part of a lifetime: 30 h of 30 days
LATE = timedelta(days=1)  # a short outage raises no alarm; a leaf still has 7 days left then
CERTIFICATE_SOON = timedelta(days=7)


class Term(Struct, frozen=True, kw_only=True):
    """The lifetime of a member's certificate. `issuer` is None if it is no longer trusted."""

    certificate: x509.Certificate
    issuer: x509.Certificate | None
    address: IPv6Address

    @property
    def due(self) -> datetime | None:
        """When a third of the lifetime is left. None if the issuer allows no later expiry."""
        ends, begins = self.certificate.not_valid_after_utc, self.certificate.not_valid_before_utc
        if self.issuer is not None and ends >= self.issuer.not_valid_after_utc:
            return None
        life = ends - begins
        # Members that were granted together must not renew together.
        seed = hashlib.sha256(self.address.packed + str(int(begins.timestamp())).encode()).digest()
        jitter = int.from_bytes(seed[:4], "big") / 2**32
        return ends - life / 3 + life / SPREAD_SHARE * jitter

    def is_due(self, now: datetime) -> bool:
        if self.certificate.not_valid_before_utc > now:
            # A fast clock issued it, unless the issuer is not valid either: then ours is slow.
            return self.issuer is not None and self.issuer.not_valid_before_utc <= now
        return self.due is not None and self.due <= now

    def is_late(self, now: datetime) -> bool:
        return self.due is not None and self.due + LATE <= now


class ChainView(Struct, frozen=True, kw_only=True):
    intermediate: Term
    leaves: tuple[Term, ...]
    outdated: bool = False  # the intermediate must be replaced, whatever its dates
    leaves_outdated: bool = False  # not issued by the newest intermediate
    revoked: bool = False  # the intermediate was superseded: this disk is from a backup

    @property
    def terms(self) -> tuple[Term, ...]:
        return (self.intermediate, *self.leaves)

    def needs_intermediate(self, now: datetime) -> bool:
        return self.outdated or self.revoked or self.intermediate.is_due(now)

    def needs_leaves(self, now: datetime) -> bool:
        due = self.leaves_outdated or any(leaf.is_due(now) for leaf in self.leaves)
        return due and not self.revoked
