"""Makes changes of files survive a power cut."""

from __future__ import annotations

import os
from pathlib import Path


def sync(*paths: Path) -> None:
    """Write these files or directories to the disk. A new name is a change of its directory."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def replace(draft: Path, path: Path) -> None:
    """Rename a finished file, so that a cut leaves the old or the new content."""
    sync(draft)
    draft.replace(path)
    sync(path.parent)
