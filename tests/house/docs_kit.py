"""Helpers that test_docs.py shares with other tests."""

from pathlib import Path

import keel

REPOSITORY = Path(keel.__file__).parent.parent
DOCS = REPOSITORY / "docs"

# Where a reason stands in a call of that name: its position among the arguments.
REASONS = {
    "Refused": 0,
    "PeerError": 1,
    "_plain": 0,
    "_proven": 0,
    "_bad": 0,
    "Rules": 0,
}
