"""Helpers that test_manual.py shares with other tests."""

from keel.cli.command_tree import TREE
from keel.cli.command_types import Entry

VERBS = [(path, node.load()) for path, node in TREE.paths().items() if isinstance(node, Entry)]
