"""Helpers that test_docs.py shares with other tests."""

import ast
import functools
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


@functools.cache
def modules():
    """Return the syntax tree of each of keel's modules, by its path."""
    paths = sorted((REPOSITORY / "keel").rglob("*.py"))
    return {path: ast.parse(path.read_text()) for path in paths}
