"""Retries a pass that met a damaged state file, after replacing that file."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from keel.errors import StateCorrupt
from keel.mesh.node import set_aside, store
from keel.ports import Host

T = TypeVar("T")


def run_with_repair(host: Host, run: Callable[[], T]) -> T:
    """Return `run()`. Raises StateCorrupt for a file that cannot be replaced. Another process may
    have met the same damage and repaired it, so only bytes that fail a second run are replaced."""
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
            from keel.mesh.reconcile.repair import (
                replacements,  # seldom needed, and loads most of keel
            )

            tried.add(error.path)
            with store.locked(host):
                if set_aside.readable(host, error.path) == suspect[error.path]:
                    replacements.replace_file(host, error, set())
