"""The time of a restore, as the operator writes it."""

import pytest

from keel_postgresql.backup import times
from keel_postgresql.host import Failure
from tests.database.backup.samples_kit import NOW


@pytest.mark.parametrize(
    "text",
    [
        "2027-01-15T08:00:00Z",
        "2027-01-15 13:30+05:30",
        "2027-01-15 08:00:00 UTC",
        "2027-01-15 09:00:00.000 CET",
        "2027-01-15T08:00:00Z ",
        "2027-01-15 05:00:00 -03",
        "20270115T080000Z",
        "2027-01-15T10+02:00",
    ],
)
def test_a_time_may_have_any_zone(text):
    assert str(times.parse_time(text, NOW)) == "2027-01-15 08:00:00+00:00"


@pytest.mark.parametrize(
    "text",
    [
        "",
        "2027-01-15",
        "2027-01-15T07:00",
        "2027-01-15T08:01Z",
        "x",
        "2026-03-01_14-05",
        "2026-03-01T14.05+02:00",
        "2026-03-01T14:05.5Z",
        "2026-03-01_14-05-00",
        "2026-03-01 14:05 CST",
        "2026-03-01 14:05 XYZ",
    ],
)
def test_a_time_without_a_zone_or_in_the_future_is_refused(text):
    with pytest.raises(Failure, match="zone"):
        times.parse_time(text, NOW)


def test_a_time_that_utc_cannot_express_is_refused():
    with pytest.raises(Failure, match="check the year"):
        times.parse_time("0001-01-01T00:00+02:00", NOW)


def test_the_repeated_hour_in_autumn_is_told_apart_by_the_name_of_its_zone():
    hours = [times.parse_time(f"2026-10-25 02:30 {zone}", NOW).hour for zone in ("CEST", "CET")]
    assert hours == [0, 1]
