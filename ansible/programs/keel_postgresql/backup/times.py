"""Reads the time of a restore. Invariant: a text with two possible meanings is refused."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from keel_postgresql.host import Failure

# Python's own parser takes the `-05` of `14-05` for a zone, and the `.05` of `14.05` for a fraction
# of a second.
TIME = re.compile(
    r"""
    (?P<local>
        [\dW-]{8,10} \D
        (?: \d\d :? \d\d (?: :? \d\d (?: [.,] \d+ )? )? | \d\d (?! - ) )
    )
    \s*
    (?: (?P<offset> Z | [+-] \d\d (?: :? \d\d )? ) | (?P<name> [A-Z]{3,5} ) )
    """,
    re.VERBOSE | re.ASCII,
)


def shown(moment: float) -> str:
    """Return a time in the form that a restore accepts."""
    return datetime.fromtimestamp(moment, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def parse_time(text: str, now: float) -> datetime | None:
    """Return a restore's target, or None for the end of the archive. Raises Failure."""
    text = text.strip()
    if text == "latest":
        return None
    target = moment_of(text.upper())
    if target is None:
        raise Failure(
            f"'{text}' is not a time with a time zone. Hint: write it without spaces, like "
            f"{shown(now)} for UTC, or with an offset such as +02:00 instead of the Z."
        )
    if target.timestamp() > now:
        raise Failure(f"{text} is in the future. Hint: check the zone. It is now {shown(now)}.")
    if target.timestamp() < 0:  # The year 1 may have no date in UTC.
        raise Failure(f"No backup is as old as {text}. Hint: check the year.")
    return target.astimezone(UTC)


def moment_of(text: str) -> datetime | None:
    found = TIME.fullmatch(text)
    if not found:
        return None
    try:
        if found["offset"]:
            return datetime.fromisoformat(found["local"] + found["offset"])
        return in_named_zone(datetime.fromisoformat(found["local"]), found["name"])
    except ValueError:
        return None


def in_named_zone(local: datetime, name: str) -> datetime | None:
    """Resolve an abbreviation such as CET. Some, such as CST, belong to several zones."""
    from zoneinfo import ZoneInfo, available_timezones  # The checks import this module too.

    # `fold` selects the second occurrence of the hour that the end of summer time repeats.
    moments = (
        local.replace(tzinfo=ZoneInfo(zone), fold=fold)
        for zone in available_timezones()
        for fold in (0, 1)
    )
    meanings = sorted({one.isoformat() for one in moments if one.tzname() == name})
    if len(meanings) > 1:
        raise Failure(f"{name} names several time zones. Hint: write {' or '.join(meanings)}.")
    return datetime.fromisoformat(meanings[0]) if meanings else None
