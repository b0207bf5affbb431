"""Runs each story of stories.sh on a new PostgreSQL, in a sandbox that has only a loopback."""

from __future__ import annotations

import pytest

from netns.images import image
from netns.images.sandbox import run_in_layers
from netns.images.sources import CHECKOUT


@pytest.mark.parametrize(
    "story",
    [
        "s3_repository",
        "damaged_directory",
        "full_directory",
        "dropped_log",
        "lost_lock",
        "failed_rewind",
        "lost_slot",
    ],
)
def test_story(story: str) -> None:
    script = f"timeout 300 bash /run/source/netns/database/stories.sh {story}"
    run_in_layers(image.roots("s3"), script, what=story, binds={CHECKOUT: "/run/source"})
