"""docs/rules.md has every rule that the code can give."""

import ast
import re

from keel import rule_names
from tests.house import rules_page
from tests.house.docs_kit import DOCS, modules


def test_the_page_is_current():
    stored = (DOCS / "rules.md").read_text()
    assert stored.splitlines() == rules_page.page().splitlines(), "run `make commands`"


def test_exactly_the_rules_without_a_constant_message_have_a_meaning():
    composed = {
        rule for rule, uses in rules_page.rules().items() if not rules_page.description(uses)
    }
    assert composed == rules_page.meanings().keys()


def test_a_rule_is_found_in_a_call_a_constant_a_table_and_a_default():
    expected = {"join-expired", "snapshot-not-voter", "rekey-clone", "reset-signature"}
    assert expected | {"window-open"} <= rules_page.rules().keys()


def test_every_function_that_passes_a_rule_on_is_searched():
    passing = {
        node.name
        for tree in modules().values()
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
        if {"rule", "reason"} & {argument.arg for argument in node.args.args + node.args.kwonlyargs}
        if re.search(r"\b(Refused|PeerError)\(", ast.unparse(node))
    }
    assert "rejected_as" in passing
    assert passing <= rules_page.CALLS.keys()


def test_each_constant_is_a_rule_or_the_prefix_of_one():
    for name, value in vars(rule_names).items():
        if name.startswith("ANY_"):
            assert any(rule.startswith(value) for rule in rules_page.rules()), name
        elif name.isupper() and isinstance(value, str):
            assert value in rules_page.rules(), name


def operands_beside_a_rule(node):
    """Return the expressions with which this node compares the rule of an error."""
    match node:
        case ast.Compare(left=ast.Attribute(attr="rule" | "reason"), comparators=operands):
            return operands
        case ast.Call(func=ast.Attribute(value=ast.Attribute(attr="rule" | "reason"))):
            return node.args
        case ast.Call(func=ast.Attribute(attr="explaining")):
            return node.args
    return []


def test_no_flow_compares_a_rule_with_a_literal():
    found = [
        f"{path}:{part.lineno}"
        for path, tree in modules().items()
        for node in ast.walk(tree)
        for operand in operands_beside_a_rule(node)
        for part in ast.walk(operand)
        if isinstance(part, ast.Constant)
    ]
    assert found == [], "use a constant of keel.rule_names"
