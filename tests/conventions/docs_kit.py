"""Helpers that test_docs.py shares with other tests."""

import ast
import functools
from pathlib import Path

import keel
from keel.results import rule_names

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


@functools.cache
def raised_rules():
    """Return the rules that keel gives to a call of REASONS, or has as the default of `rule`."""
    found = set()
    for node in (node for tree in modules().values() for node in ast.walk(tree)):
        match _rule_argument(node):
            case [ast.Constant(value=str(rule)), *_]:
                found.add(rule)
            case [ast.Attribute(value=ast.Name(id="rule_names"), attr=name), *_]:
                found.add(getattr(rule_names, name))
    return found


def _rule_argument(node):
    """Return the arguments from the rule on."""
    match node:
        case ast.Call(func=ast.Name(id=call)) if call in REASONS:
            return node.args[REASONS[call] :]
        case ast.arguments(args=[*_, ast.arg(arg="rule")]):
            return node.defaults[-1:]
    return []
