"""Decides when a member's certificates are due for renewal."""

import hashlib
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct

SPREAD_SHARE = 24  # the random delay is at most 1/24 of the lifetime: 30 hours of 30 days
LATE = timedelta(days=1)  # tolerates a short outage, and still leaves a leaf 7 days
CERTIFICATE_SOON = timedelta(days=7)


class Term(Struct, frozen=True, kw_only=True):
    """The lifetime of a member's certificate. `issuer` is None if the issuer is not trusted."""

    certificate: x509.Certificate
    issuer: x509.Certificate | None
    address: IPv6Address

    @property
    def due(self) -> datetime | None:
        """The time of the renewal, when about a third of the lifetime is left.

        None if the certificate expires with its issuer, because a new certificate would expire no
        later.
        """
        begins = self.certificate.not_valid_before_utc
        expires = self.certificate.not_valid_after_utc
        if self.issuer is not None and expires >= self.issuer.not_valid_after_utc:
            return None
        life = expires - begins
        # Members that got their certificates at the same time must not renew at the same time.
        seed = hashlib.sha256(self.address.packed + str(int(begins.timestamp())).encode()).digest()
        jitter = int.from_bytes(seed[:4], "big") / 2**32
        return expires - life / 3 + life / SPREAD_SHARE * jitter

    def is_due(self, now: datetime) -> bool:
        if self.certificate.not_valid_before_utc > now:
            # A clock that was ahead dated the certificate. If the issuer is not valid yet either,
            # this node's clock is behind, and a renewal would not help.
            return self.issuer is not None and self.issuer.not_valid_before_utc <= now
        return self.due is not None and self.due <= now

    def is_late(self, now: datetime) -> bool:
        return self.due is not None and self.due + LATE <= now


class ChainView(Struct, frozen=True, kw_only=True):
    """A member's intermediate certificate and leaves, with the reasons to renew them."""

    intermediate: Term
    leaves: tuple[Term, ...]
    outdated: bool = False  # the intermediate must be replaced, whatever its dates
    leaves_outdated: bool = False  # the newest intermediate did not issue the leaves
    revoked: bool = False  # the intermediate was superseded, as on a disk restored from a backup

    @property
    def terms(self) -> tuple[Term, ...]:
        return (self.intermediate, *self.leaves)

    def needs_intermediate(self, now: datetime) -> bool:
        return self.outdated or self.revoked or self.intermediate.is_due(now)

    def needs_leaves(self, now: datetime) -> bool:
        due = self.leaves_outdated or any(leaf.is_due(now) for leaf in self.leaves)
        return due and not self.revoked
