"""The geometry of the drawing and of the time line."""

from datetime import UTC, datetime, timedelta
from itertools import combinations

import pytest

from keel.cli.page import drawing, timeline
from keel.cli.status import collect_status
from keel.mesh.monitoring.deciding.status_document import PathRow
from keel.mesh.reach.tolerance import LinkKind
from keel.values.record_types import replace
from tests.flow.growing import three_voters
from tests.page.pages_kit import with_members

NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.fixture(scope="module")
def status(tmp_path_factory):
    return collect_status(three_voters(tmp_path_factory.mktemp("world")).host("b"))


def draw(status):
    return drawing.draw(status.overview, status.paths)


def test_this_node_is_at_the_top(status):
    top = min(draw(status).places, key=lambda place: place.box.center.imag)
    assert top.member.name == "b"


@pytest.mark.parametrize("count", range(1, 10))
def test_a_small_mesh_shows_every_path_and_round_trip_without_overlaps(status, count):
    status = with_members(status, count)
    drawn = draw(status)
    assert {line.path for line in drawn.lines} == set(status.paths)
    shown = {label.text.partition(" via ")[0] for label in drawn.labels}
    assert shown == set(map(drawing.round_trip_text, status.overview)) - {""}
    boxes = [part.box for part in (*drawn.places, *drawn.labels)]
    assert not any(one.overlaps(other) for one, other in combinations(boxes, 2))


@pytest.mark.parametrize("relay", range(1, 4))
@pytest.mark.parametrize("count", [4, 5])
def test_a_label_that_names_a_relay_lies_only_on_its_own_line(status, count, relay):
    status = with_members(status, count)
    name = "abcde"[relay]
    rows = tuple(replace(row, name=new) for row, new in zip(status.overview, "abcde", strict=False))
    paths = tuple(
        PathRow(between=pair, path=LinkKind.DIRECT, relay=None)
        if name in pair
        else PathRow(between=pair, path=LinkKind.RELAYED, relay=name)
        for pair in combinations("abcde"[:count], 2)
    )
    drawn = drawing.draw(rows, paths)
    labels = [label for label in drawn.labels if "via" in label.text]
    assert len(labels) >= 3
    for label in labels:
        assert [line.path for line in drawn.lines if line.crosses(label.box)] == [label.path]


def test_a_large_mesh_omits_the_direct_paths_between_other_members(status):
    lines = draw(with_members(status, 30)).lines
    assert sum(line.is_own for line in lines) == 29
    assert {line.path.path for line in lines if not line.is_own} == {LinkKind.RELAYED}


def test_a_long_name_keeps_both_ends():
    assert drawing.shorten("frankfurt-1") == "frankfurt-1"
    assert drawing.shorten("frankfurt-db-01") == "frank\u2026db-01"


@pytest.mark.parametrize(
    ("days", "tone", "percent"),
    [(-1, "critical", 0), (6, "warning", 23.7), (7, "good", 25.4), (4000, "good", 100)],
)
def test_a_bar_shows_the_time_that_is_left(status, days, tone, percent):
    root = replace(status.etcd.certificates[0], not_after=NOW + timedelta(days=days))
    bars = timeline.bars(replace(status.etcd, certificates=(root,)), NOW)
    assert [(bar.tone, bar.percent) for bar in bars if bar.title == "root"] == [(tone, percent)]


@pytest.mark.parametrize(
    ("hours", "text"),
    [
        (0, "less than 2 minutes ago"),
        (-47, "47 hours ago"),
        (71, "in 2 days"),
        (1, "in 60 minutes"),
    ],
)
def test_a_time_is_shown_relative_to_now(hours, text):
    assert timeline.relative_text(NOW + timedelta(hours=hours), NOW) == text
