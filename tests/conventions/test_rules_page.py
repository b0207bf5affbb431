"""docs/rules.md lists only rules that keel raises, and every rule that the playbooks expect."""

import ast
import re

from keel.results import rule_names
from tests.conventions.docs_kit import DOCS, REPOSITORY, modules, raised_rules

RULE = re.compile(r"[a-z]+(?:-[a-z]+)+")


def listed():
    cells = re.findall(r"^\| (`.+?) \|", (DOCS / "rules.md").read_text(), flags=re.MULTILINE)
    return {rule for cell in cells for rule in re.findall(r"`(.+?)`", cell)}


def test_keel_raises_every_listed_rule():
    assert listed() - raised_rules() == set()


def test_every_rule_that_a_playbook_expects_is_listed():
    tasks = "".join(path.read_text() for path in (REPOSITORY / "ansible/roles").rglob("*.yml"))
    expected = set(RULE.findall(" ".join(re.findall(r" refusals: (.+)", tasks))))
    assert expected
    assert expected - listed() == set()


def test_each_prefix_begins_a_rule():
    for name, value in vars(rule_names).items():
        if name.startswith("ANY_"):
            assert any(rule.startswith(value) for rule in raised_rules()), name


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
    assert found == [], "use a constant of keel.results.rule_names"
