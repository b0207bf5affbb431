"""The store loses a segment that already counts as archived."""

import pytest

from keel_postgresql.plugin import CRITICAL
from tests.database.backup.steps_kit import failing, restored, timer


def pass_minutes(minutes, host):
    for _ in range(2 * minutes):
        host.clock.now += 30
        timer(host)


def lose_segment(primary, repository, later=1):
    primary.write("lost")
    segment = max(repository.segments())
    del repository.archive[segment]
    for number in range(later):
        primary.write(f"later {number}")
    return segment


@pytest.mark.parametrize("later", [0, 1, 30])
@pytest.mark.parametrize("is_on_primary", [True, False])
def test_the_primary_fills_the_hole_or_makes_a_backup(a, repository, later, is_on_primary):
    pass_minutes(5, a)
    segment = lose_segment(a, repository, later)
    if not is_on_primary:
        (a.layout.wal / segment).unlink()
    pass_minutes(4, a)
    assert len(repository.listed) == (1 if is_on_primary else 2)
    assert restored(a) == a.server.data.rows
    assert failing(a) == {}


def test_a_segment_that_is_lost_twice_is_sent_twice(a, repository):
    segment = lose_segment(a, repository)
    pass_minutes(4, a)
    del repository.archive[segment]
    pass_minutes(2, a)
    assert segment in repository.archive


def test_a_segment_that_still_waits_is_looked_for_after_its_success(a, repository):
    a.archiver_works = False
    segment = a.server.data.segment
    a.write("waiting")
    pass_minutes(10, a)
    a.archiver_works = True
    a.server.archive()
    del repository.archive[segment]
    pass_minutes(4, a)
    assert segment in repository.archive


def test_an_idle_primary_does_not_ask_the_repository(a):
    pass_minutes(5, a)
    a.host.calls.clear()
    pass_minutes(30, a)
    assert a.host.calls == []


def test_the_verification_finds_the_hole_until_a_backup_follows(a, repository):
    segment = lose_segment(a, repository)
    assert f"lacks {segment}" in a.run("verify").text
    assert failing(a) == {"repository": CRITICAL}
    a.do("backup")
    assert "sound" in a.do("verify")
