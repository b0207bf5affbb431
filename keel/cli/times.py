"""Reads a point in time, in the notation of systemd.time(7) that `journalctl --since` uses.

keel also reads `yesterday 22:00`, a bare span such as 12h, ISO 8601, and both time columns of
`keel mesh log`. Unlike systemd, keel refuses a date or a time that does not exist, such as February
30. A text that leaves out the day or the year means the last such time, and not a time to come.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

YEAR = timedelta(days=365.25)
UNITS = {
    **dict.fromkeys(("us", "usec", "\u00b5s", "\u03bcs"), timedelta(microseconds=1)),
    **dict.fromkeys(("ms", "msec"), timedelta(milliseconds=1)),
    **dict.fromkeys(("", "s", "sec", "second", "seconds"), timedelta(seconds=1)),
    **dict.fromkeys(("m", "min", "minute", "minutes"), timedelta(minutes=1)),
    **dict.fromkeys(("h", "hr", "hour", "hours"), timedelta(hours=1)),
    **dict.fromkeys(("d", "day", "days"), timedelta(days=1)),
    **dict.fromkeys(("w", "week", "weeks"), timedelta(weeks=1)),
    **dict.fromkeys(("M", "month", "months"), YEAR / 12),
    **dict.fromkeys(("y", "year", "years"), YEAR),
}
DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}
WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")

_SPAN = re.compile(r" ?([0-9]*\.[0-9]+|[0-9]+)(?![0-9.]) ?([^0-9. ]*) ?")
_TIMESTAMP = re.compile(
    r"""
    (?: (?P<weekday> (?i: mon | tue | wed | thu | fri | sat | sun ) [A-Za-z]* ) [ ] )?
    (?:
        (?P<day>
            yesterday | today | tomorrow
            | \d{2,4} - \d\d? - \d\d? | \d{8} | \d{4} -? W \d\d (?: -? \d )?
            | (?: \d\d - \d\d | [A-Za-z]{3,9} [ ] \d\d? ) (?= [ ] \d\d? : )
        )
        # A minus after a bare hour is more likely a mistyped colon than an offset, unless the
        # offset has minutes, as in the output of `date -Ihours`.
        (?:
            [ Tt_/,@-]
            (?P<digits> \d\d (?! - (?! \d\d :? \d\d ) ) | \d{4} | \d{6} (?: [.,] \d+ )? )
        )?
    )?
    (?:
        (?(digits) (?!) | (?(day) [ Tt_/,@-] | T? ) )
        (?P<clock> \d\d? : \d\d? (?: : \d\d? (?: [.,] \d+ )? )? )
    )?
    (?:
        # No zone is more than 14 hours from UTC, so 22:00-23:00 is a range, which is refused.
        [ ]? (?P<offset> Z | [+-] (?: 0\d | 1[0-4] ) (?: :? [0-5]\d )? )
        | [ ] (?P<zone> [A-Za-z] [\w/+-]* )
    )?
    """,
    re.VERBOSE | re.ASCII,
)


def parse_time(text: str, now: datetime) -> datetime:
    """Raises ValueError. A time without a zone is local."""
    text = " ".join(text.split())
    try:
        if text == "now":
            return now
        if text.startswith("@"):
            return datetime.fromtimestamp(0, UTC) + _span(text[1:])
        if text.startswith("+") or text.endswith(" left"):
            return now + _span(text[1:] if text[0] == "+" else text.removesuffix(" left"))
        if text.startswith("-") or text.endswith(" ago"):
            return now - _span(text[1:] if text[0] == "-" else text.removesuffix(" ago"))
        with suppress(ValueError):
            return _timestamp(text, now)
        return now - _span(text.lower(), needs_units=True)  # 30M is 30 minutes, as for --wait.
    except OverflowError as error:
        raise ValueError("the time is outside the calendar") from error


def _span(text: str, *, needs_units: bool = False) -> timedelta:
    parts = _SPAN.findall(text)
    units = {unit for _, unit in parts}
    if not parts or _SPAN.sub("", text) or units - UNITS.keys() or (needs_units and "" in units):
        raise ValueError("not a time span")
    return sum((float(number) * UNITS[unit] for number, unit in parts), timedelta())


def _timestamp(text: str, now: datetime) -> datetime:
    found = _TIMESTAMP.fullmatch(text)
    if not found or not (found["day"] or found["clock"]):
        raise ValueError("not a timestamp")
    zone = _zone(found["offset"], found["zone"], now)
    clock = _clock(found["clock"] or found["digits"] or "00")
    times = [
        datetime.combine(day, clock, zone).astimezone(UTC)
        for day in _days(found["day"], now.astimezone(zone).date())
        if not found["weekday"] or _is_weekday(found["weekday"], day)
    ]
    if not times:
        raise ValueError("there is no such day")
    return next((one for one in times if one <= now), times[0])


def _clock(text: str) -> time:
    return time.fromisoformat(re.sub(r"(?<![\d.,])\d(?!\d)", r"0\g<0>", text))


def _days(text: str | None, today: date) -> Iterator[date]:
    """Return the days that the text can mean, the latest first."""
    if text is None:
        yield from (today, today - timedelta(days=1))
    elif text in DAYS:
        yield today + timedelta(days=DAYS[text])
    elif "W" in text or text.isdigit():
        yield date.fromisoformat(text)
    else:
        yield from _dates(text, "%Y-%m-%d", "%y-%m-%d")
        for year in (today.year, today.year - 1):
            yield from _dates(f"{year} {text}", "%Y %m-%d", "%Y %b %d", "%Y %B %d")


def _dates(text: str, *formats: str) -> Iterator[date]:
    for one in formats:
        with suppress(ValueError):
            yield datetime.strptime(text, one).replace(tzinfo=UTC).date()


def _is_weekday(name: str, day: date) -> bool:
    weekday = WEEKDAYS[day.weekday()]
    return name.lower() in (weekday, weekday[:3])


def _zone(offset: str | None, name: str | None, now: datetime) -> tzinfo | None:
    """Return None for the local zone."""
    if offset:
        return time.fromisoformat(f"00:00{offset}").tzinfo
    if name is None:
        return None
    if name == "UTC":
        return UTC
    if abbreviated := _abbreviated(name, None, now):
        return abbreviated
    try:
        zone = ZoneInfo(name)
    except (ZoneInfoNotFoundError, OSError) as error:
        raise ValueError("there is no such time zone") from error
    return _abbreviated(name, zone, now) or zone


def _abbreviated(name: str, zone: tzinfo | None, now: datetime) -> tzinfo | None:
    """Return the offset that the zone has called `name` in the last year.

    CET is one offset all year. That tells the two hours apart that the end of summer time repeats.
    """
    for month in range(13):
        then = (now - month * UNITS["month"]).astimezone(zone)
        if then.tzname() == name:
            return timezone(then.utcoffset() or timedelta())
    return None
