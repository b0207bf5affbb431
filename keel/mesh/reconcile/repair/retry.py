"""Retries a pass that found a damaged state file, after replacing that file."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from keel.mesh.node import set_aside, store
from keel.ports import Host
from keel.results.errors import StateCorrupt

T = TypeVar("T")


def run_with_repair(host: Host, run: Callable[[], T]) -> T:
    """Return the result of `run`. Raises StateCorrupt for a file that cannot be replaced.

    Another process may have found the same damage and repaired it. So a file is replaced only if a
    second run fails too, and the file's content has not changed.
    """
    suspect: dict[Path, bytes | None] = {}
    tried: set[Path] = set()
    while True:
        try:
            return run()
        except StateCorrupt as error:
            if host.dry_run or error.path in tried:
                raise
            if error.path not in suspect:
                suspect[error.path] = set_aside.readable(host, error.path)
                continue
            # This module is seldom needed, and imports most of keel.
            from keel.mesh.reconcile.repair import replacements

            tried.add(error.path)
            with store.locked(host):
                if set_aside.readable(host, error.path) == suspect[error.path]:
                    replacements.replace_file(host, error, set())
