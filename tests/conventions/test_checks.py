"""Every check of the tests and of the lab can fail."""

import ast

import pytest

from tests.conventions.docs_kit import REPOSITORY

HINT = (
    "Check a real condition. Use `report.note` for a line of the log. "
    "To test that a call repeats its result, give the first result a name."
)


def cannot_fail(condition):
    match condition:
        case ast.Constant(value=value):
            return bool(value)
        case ast.Compare(left=left, ops=[ast.Eq()], comparators=[right]):
            return ast.dump(left) == ast.dump(right)
    return False


def empty_checks(source):
    """Return the lines of the checks that are constant, or compare an expression with itself."""
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case (
                ast.Assert(test=condition)
                | ast.Call(func=ast.Attribute(attr="expect"), args=[condition, *_])
            ) if cannot_fail(condition):
                found.append(node.lineno)
    return found


@pytest.mark.parametrize("directory", ["netns", "tests"])
def test_every_check_can_fail(directory):
    found = [
        f"{path.relative_to(REPOSITORY)}:{line}"
        for path in sorted((REPOSITORY / directory).rglob("*.py"))
        for line in empty_checks(path.read_text())
    ]
    assert not found, HINT


@pytest.mark.parametrize("check", ['report.expect(\nTrue, "up")', "assert read(a) == read(a)"])
def test_a_planted_check_is_found(check):
    assert empty_checks(f"assert read(a) == read(b)\n{check}") == [2]
