"""`keel mesh log --since` reads a time as journalctl does, or refuses it."""

import random
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

from keel.cli.command_tree import TREE
from keel.cli.parser import parse
from keel.cli.times import parse_time

NOW = datetime(2026, 12, 30, 11, 0, tzinfo=UTC)  # A Wednesday, at noon in the zone below.
AS_IN_SYSTEMD = {
    "now": "2026-12-30 11:00",
    "today": "2026-12-29 23:00",
    "yesterday": "2026-12-28 23:00",
    "tomorrow": "2026-12-30 23:00",
    "today UTC": "2026-12-30 00:00",
    "yesterday Asia/Tokyo": "2026-12-28 15:00",
    "9:30": "2026-12-30 08:30",
    "9:5:7.5": "2026-12-30 08:05:07.5",
    "9:30Z": "2026-12-30 09:30",
    "Wed 22:00": "2026-12-30 21:00",
    "26-12-29": "2026-12-28 23:00",
    "2026-1-2  3:4": "2026-01-02 02:04",
    "tuesday 2026-12-29 22:00": "2026-12-29 21:00",
    "2026-12-29 22:00 -03": "2026-12-30 01:00",
    "2026-12-29 22:00 +0530": "2026-12-29 16:30",
    "2026-12-29T22:00-01:00": "2026-12-29 23:00",
    "2026-12-29+02:00": "2026-12-28 22:00",
    "2026-10-25 02:30 CEST": "2026-10-25 00:30",
    "2026-10-25 02:30 CET": "2026-10-25 01:30",
    "Dec 29 22:00:01": "2026-12-29 21:00:01",
    "2 days ago": "2026-12-28 11:00",
    "1M ago": "2026-11-30 00:30",
    "-1.5h": "2026-12-30 09:30",
    "-1h 30": "2026-12-30 09:59:30",
    "+1w": "2027-01-06 11:00",
    "5min left": "2026-12-30 11:05",
    "@86400": "1970-01-02 00:00",
}
ONLY_IN_KEEL = {
    "22:00": "2026-12-29 21:00",
    "Dec 31 22:00:00": "2025-12-31 21:00",
    "yesterday 22:00": "2026-12-29 21:00",
    "12-29 22:00": "2026-12-29 21:00",
    "12h": "2026-12-29 23:00",
    "1H 30M": "2026-12-30 09:30",
    "2026-12-29 22": "2026-12-29 21:00",
    "2026-12-29T22-05:00": "2026-12-30 03:00",
    "2026-12-29T22-0330": "2026-12-30 01:30",
    "2026-12-29T22+00:00": "2026-12-29 22:00",
    "20261229T220030Z": "2026-12-29 22:00:30",
    "2026-12-29T22:00+0200": "2026-12-29 20:00",
    "2026-12-29 22:00:00,5-05": "2026-12-30 03:00:00.5",
    "2026-12-29-22:00": "2026-12-29 21:00",
    "2026-W53-2": "2026-12-28 23:00",
}
REFUSED = (
    *("2026-12-29 22.30", "2026-12-29 22-05", "2026-12-29 22-05-00", "2026-12-29 22:30.5"),
    *("22:00-23:00", "2026-12-29 22:00-23:00"),
    *("22-05", "22.30", "12-29", "29.12.2026", "7", "2200", "1h30", "1.2.3h"),
    *("25:00", "9:60", "2026-02-30", "Mon 2026-12-29", "Wedding 9:30", "Wed", "UTC", "tonight"),
    *("9:30 pm", "9:30 Europe", "9:30 Mars/Base", "9:30 +25", "-2h ago", "2 moons ago", "ago"),
    *("999999d", "0001-01-01", "@" + "9" * 200, "\u0669:30"),
)


@pytest.fixture(autouse=True)
def in_berlin(monkeypatch):
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(("text", "utc"), (AS_IN_SYSTEMD | ONLY_IN_KEEL).items())
def test_a_time_is_read(text, utc):
    assert parse_time(text, NOW) == datetime.fromisoformat(f"{utc}Z")


@pytest.mark.parametrize("text", REFUSED)
def test_anything_else_is_refused(text):
    with pytest.raises(ValueError, match=r"span|calendar"):
        parse_time(text, NOW)


def test_a_span_with_a_minus_is_no_option():
    assert parse(TREE, ["mesh", "log", "--since", "-2h", "--json"]).options == {"since": "-2h"}


def test_every_printed_time_is_read_back():
    draw = random.Random(1)
    for _ in range(300):
        when = NOW - timedelta(minutes=draw.randrange(360 * 24 * 60))
        local = when.astimezone()
        for text in (
            f"{local:%Y-%m-%d %H:%M %Z}",
            f"{local:%a %y-%m-%d %H:%M:%S %z}",
            f"{local:%m-%d %H:%M %Z}",
            f"{when:%b %d %H:%M:%S} UTC",
            local.isoformat(),
            f"@{when.timestamp()}",
            f"{(NOW - when) // timedelta(minutes=1)} minutes ago",
        ):
            assert parse_time(text, NOW) == when, text


def test_a_mistyped_separator_is_refused_or_changes_nothing():
    draw = random.Random(2)
    for _ in range(300):
        when = (NOW - timedelta(minutes=draw.randrange(60 * 24 * 60))).astimezone()
        text = f"{when:%Y-%m-%d %H:%M}"
        place = draw.choice((4, 7, 10, 13))
        slip = text[:place] + draw.choice(".,-:/; ") + text[place + 1 :]
        with suppress(ValueError):
            assert parse_time(slip, NOW) == when, slip


def test_no_text_causes_another_error():
    draw = random.Random(3)
    texts = [*AS_IN_SYSTEMD, *ONLY_IN_KEEL, *REFUSED]
    for _ in range(2000):
        first, second = draw.sample(texts, 2)
        text = first[: draw.randint(0, len(first))] + second[draw.randint(0, len(second)) :]
        with suppress(ValueError):
            assert parse_time(text, NOW).tzinfo is not None
