"""docs/rules.md has every rule that the code can give."""

import ast
import re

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
