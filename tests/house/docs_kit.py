"""Helpers that test_docs.py shares with other tests."""

from pathlib import Path

import keel

REPOSITORY = Path(keel.__file__).parent.parent
DOCS = REPOSITORY / "docs"
COMMANDS = DOCS / "commands.md"

# For each of these calls, the position of the argument that is the rule or reason.
REASONS = {
    "Refused": 0,
    "PeerError": 1,
    "_plain": 0,
    "_proven": 0,
    "_bad": 0,
    "Rules": 0,
}
