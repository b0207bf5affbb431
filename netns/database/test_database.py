"""Runs each story on a new PostgreSQL, in a sandbox that has only a loopback."""

from __future__ import annotations

from pathlib import Path

import pytest

from netns.images import image
from netns.images.sandbox import SandboxFailed, run_in_layers
from netns.images.sources import CHECKOUT

LAST_LINES = 25  # The command that failed is at the end of a long trace.
STORIES = {
    "backups": (
        *("s3_repository", "damaged_directory", "full_directory", "dropped_log", "lost_lock"),
        *("many_tables", "dropped_connections", "damaged_page", "older_backups", "clock_ahead"),
        *("first_run", "missing_extension", "new_passwords", "default_role", "lost_backups"),
        *("full_primary", "new_tablespace"),
    ),
    "forks": ("lost_commit", "overwritten_commit", "no_false_fork"),
    "imports": (
        "import_from_server",
        "forgotten_writer",
        "import_from_dumps",
        "interrupted_import",
        "unusual_databases",
        "imported_settings",
        "functions_without_schemas",
        "old_dump",
        "differing_tables",
    ),
    "queries": ("current_standbys", "reports", "waiting_commits", "followed_timeline"),
    "repairs": (
        "failed_rewind",
        "lost_slot",
        "passed_over_data",
        "crashed_primary",
        "further_commits",
        "doubt_at_start",
    ),
    "settings": ("hashed_passwords", "parameters", "access_rules", "offered_versions"),
}


@pytest.mark.parametrize(
    ("file", "story"), [(file, story) for file, stories in STORIES.items() for story in stories]
)
def test_story(file: str, story: str, tmp_path: Path) -> None:
    # The story's servers are killed at its end. Their shared memory must not stay on this machine.
    script = f"""
        mount -t tmpfs tmpfs /dev/shm
        timeout 600 unshare --ipc bash /run/source/netns/database/stories.sh {file} {story}
    """
    layers = image.roots("s3" if story == "s3_repository" else "vector")
    log = tmp_path / "trace"
    try:
        run_in_layers(layers, script, what=story, binds={CHECKOUT: "/run/source"}, log=log)
    except SandboxFailed as error:
        end = log.read_text(errors="replace").splitlines()[-LAST_LINES:]
        message = "\n".join([f"{error}. The end of {log} is:", *end])
        raise pytest.fail.Exception(message, pytrace=False) from None
