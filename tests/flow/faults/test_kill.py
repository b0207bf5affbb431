"""A flow that is killed at any effect reaches the same end state when it is run again."""

from collections.abc import Callable

import pytest

from tests.conftest import KILLED
from tests.flow.faults.kill import Revival, kill_everywhere
from tests.flow.faults.kill_kit import (
    STORIES,
)

Note = Callable[[str, object], None]


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES)
def test_a_story_recovers_from_a_kill_at_a_few_points(tmp_path, story, record_property):
    for tally in kill_everywhere(STORIES[story], tmp_path, list(Revival), sample=1):
        record_property(KILLED, (story, *tally))


@pytest.mark.parametrize(
    "sample",
    [
        pytest.param(16, id="many", marks=pytest.mark.long),
        pytest.param(None, id="all", marks=pytest.mark.exhaustive),
    ],
)
@pytest.mark.parametrize("revival", list(Revival), ids=lambda it: it.name.lower())
@pytest.mark.parametrize("story", STORIES)
def test_a_story_recovers_from_a_kill_at_any_point(
    tmp_path, story, revival, sample, record_property
):
    (tally,) = kill_everywhere(STORIES[story], tmp_path, [revival], sample=sample)
    record_property(KILLED, (story, *tally))
