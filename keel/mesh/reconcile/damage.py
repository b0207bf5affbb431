"""Retries a pass that met a damaged state file, after replacing that file."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from keel.errors import StateCorrupt
from keel.ports import Host

T = TypeVar("T")


def run_with_repair(host: Host, run: Callable[[], T]) -> T:
    """Return `run()`. Raises StateCorrupt for a file that cannot be replaced."""
    tried: set[Path] = set()
    while True:
        try:
            return run()
        except StateCorrupt as error:
            if host.dry_run or error.path in tried:
                raise
            from keel.mesh.reconcile import replacements  # seldom needed, and loads most of keel

            tried.add(error.path)
            replacements.mend(host, error)
