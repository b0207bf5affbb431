"""SECURITY.md against the tests that it names, and docs/protocol.md against the code."""

import ast
import re
from pathlib import Path

from keel.mesh.channel import exchange, limits
from keel.mesh.handlers import etcd
from keel.mesh.membership.records import KINDS
from keel.system.channel_server import PATHS
from tests.conventions.docs_kit import DOCS, REPOSITORY

SECURITY = (REPOSITORY / "SECURITY.md").read_text()
PROTOCOL = (DOCS / "protocol.md").read_text()
NAMED = set(re.findall(r"`([\w/]+\.py)::(\w+)`", SECURITY))
LIMITS = {"quick": limits.QUICK, "pass": limits.STARTS_PASS, "slow": limits.SLOW}


def functions_in(path):
    tree = ast.parse((REPOSITORY / path).read_text())
    return {node.name for node in tree.body if isinstance(node, ast.FunctionDef)}


def test_every_test_and_scenario_that_the_threat_model_names_exists():
    assert len(NAMED) > 50
    assert [(path, name) for path, name in sorted(NAMED) if name not in functions_in(path)] == []
    scenarios = {Path(path).stem for path, _ in NAMED if path.startswith("netns/scenarios/")}
    assert scenarios <= set((REPOSITORY / "netns/scenarios/required.txt").read_text().split())


def test_the_threat_model_names_every_test_of_a_threat():
    here = Path(__file__).resolve()
    modules = {path.relative_to(REPOSITORY) for path in set(here.parent.glob("test_*.py")) - {here}}
    tests = {(str(path), name) for path in modules for name in functions_in(path)}
    assert {(path, name) for path, name in tests if name.startswith("test_")} - NAMED == set()


def test_every_statement_of_what_an_attacker_can_or_cannot_do_names_a_test():
    lists = re.findall(r"\*\*can(?:not)?\*\*:\n\n(.*?)\n\n", SECURITY, flags=re.DOTALL)
    statements = [statement for text in lists for statement in text.split("\n* ")]
    assert len(statements) > 30
    assert [statement for statement in statements if not statement.endswith("]")] == []
    cited = set(re.findall(r"(?<!^)\[\^([\w-]+)\]", SECURITY, flags=re.MULTILINE))
    assert cited == set(re.findall(r"^\[\^([\w-]+)\]: `\S+::", SECURITY, flags=re.MULTILINE))


def table(*heading):
    """The rows of the protocol's table that begins with these columns, without code marks."""
    (text,) = re.findall(rf"^\| {' [|] '.join(heading)} \|.*?\n\n", PROTOCOL, flags=re.M | re.S)
    lines = text.strip().splitlines()[2:]
    return [[cell.strip(" `") for cell in line.split("|")[1:-1]] for line in lines]


def test_the_protocol_lists_exactly_the_routes():
    assert sorted(row[0] for row in table("route")) == sorted(PATHS)


def test_the_protocol_lists_exactly_the_kinds_of_messages_with_their_limits():
    bounds = {kind: handler.bound for kind, handler in etcd.kinds().items()}
    bounds |= {exchange.HELLO: limits.QUICK, exchange.ROSTER: limits.QUICK}
    rows = table("kind", "who may send")
    assert len(rows) == len(bounds)
    assert {row[0]: LIMITS[row[-1]] for row in rows} == bounds
    assert table("limit") == [
        [name, f"{bound.rate.per_second:g}", str(bound.rate.burst), str(bound.at_once or "any")]
        for name, bound in LIMITS.items()
    ]


def test_the_protocol_lists_exactly_the_kinds_of_records_with_their_limits():
    expected = [
        [name, str(kind.max_bytes // 1024), str(kind.per_signer or ""), str(kind.total or "")]
        for name, kind in KINDS.items()
    ]
    listed = [[row[0], *row[-3:]] for row in table("kind", "signed by")]
    assert sorted(listed) == sorted(expected)
