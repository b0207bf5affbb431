"""Places the expiry of each certificate on a time line. Pure.

The scale is logarithmic, because the lifetimes range from 30 days to ten years.
"""

import math
from datetime import datetime, timedelta
from typing import Literal

from msgspec import Struct

from keel.mesh.etcdpki.renewal_policy import CERTIFICATE_SOON
from keel.mesh.monitoring.deciding.status_document import EtcdSummary

DAY = timedelta(days=1)
YEAR = 365 * DAY
END = 10 * YEAR
MARKS = {"week": 7 * DAY, "month": 30 * DAY, "year": YEAR}
UNITS = {"year": YEAR, "day": DAY, "hour": timedelta(hours=1), "minute": timedelta(minutes=1)}


class Bar(Struct, frozen=True, kw_only=True):
    title: str
    expires: datetime
    percent: float
    tone: Literal["good", "warning", "critical"]


def bars(etcd: EtcdSummary, now: datetime) -> list[Bar]:
    """Return the certificates and the revocation list, the earliest expiry first."""
    expiries = [(row.not_after, row.kind) for row in etcd.certificates]
    if etcd.crl.next_update is not None:
        expiries.append((etcd.crl.next_update, "revocation list"))
    return [_bar(title, expires, now) for expires, title in sorted(expiries)]


def marks() -> dict[str, float]:
    return {name: _percent(duration) for name, duration in MARKS.items()}


def relative_text(when: datetime, now: datetime) -> str:
    """Return a text such as "in 3 days". A unit is used from two of it: "36 hours ago"."""
    distance = abs(when - now)
    for name, unit in UNITS.items():
        if distance >= 2 * unit:
            amount = f"{distance // unit} {name}s"
            break
    else:
        amount = "less than 2 minutes"
    return f"in {amount}" if when > now else f"{amount} ago"


def _bar(title: str, expires: datetime, now: datetime) -> Bar:
    left = expires - now
    if left <= timedelta(0):
        return Bar(title=title, expires=expires, percent=0, tone="critical")
    is_soon = left < CERTIFICATE_SOON
    return Bar(
        title=title, expires=expires, percent=_percent(left), tone="warning" if is_soon else "good"
    )


def _percent(left: timedelta) -> float:
    return round(100 * math.log1p(min(left, END) / DAY) / math.log1p(END / DAY), 1)
