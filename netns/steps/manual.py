"""Reads the manual for scenarios that type its examples."""

import re
from pathlib import Path

LETTERS = {"berlin": "a", "oslo": "b", "paris": "c", "rome": "d"}
"""The servers of the manual's examples, with their names in the lab."""


def read(page: Path) -> str:
    """Return the page with the lab's names for the servers."""
    return re.sub(rf"\b({'|'.join(LETTERS)})\b", lambda name: LETTERS[name[0]], page.read_text())
