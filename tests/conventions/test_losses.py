"""Every text that advises a destructive action is listed in losses.txt.

The list covers keel's messages and the manual. Each row gives the reason why the advice is safe.
"""

import ast
import re
from collections import defaultdict
from pathlib import Path

from keel.mesh.monitoring.problems.codes import Code
from keel.results import rule_names
from tests.conventions.docs_kit import COMMANDS, DOCS, REASONS, REPOSITORY, modules

LIST = Path(__file__).with_name("losses.txt")
LOSSES = {
    "leave": r"keel mesh leave",
    "remove": r"keel mesh remove",
    "recover": r"keel mesh etcd recover",
    "member-remove": r"etcdctl member remove",
    "option": r"--(lost|without-quorum|one-voter|end-cluster|replace-learner|discard-pending"
    r"|cancel)\b",
    "move": r"\bmove [^.;]*\b(away|aside)\b",
    "delete": r"\b(erase|delete|destroy|wipe) (?!table)|\brm -|\betcdctl del\b",
}
DEFINES = {"add_argument", "argument", "flag", "reads", "changes", "Verb", "UsageError"}
"""These calls describe a command, and do not advise running it."""


def words(text):
    return {word for word, pattern in LOSSES.items() if re.search(pattern, text, re.IGNORECASE)}


def text_of(node):
    if isinstance(node, ast.JoinedStr):
        return "".join(text_of(part) or "{}" for part in node.values)
    if isinstance(node, ast.FormattedValue) and "commands.remove(" in ast.unparse(node):
        return "keel mesh remove"
    if isinstance(node, ast.Attribute) and ast.unparse(node).startswith("commands.remove"):
        return "keel mesh remove"
    if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "rule_names":
        return str(getattr(rule_names, node.attr))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def texts(node, place):
    """Yield each string in `node` with its place: the error code, or else the enclosing name."""
    module = place.partition(" ")[0]
    if text := text_of(node):
        yield place, text
        return
    if isinstance(node, ast.Expr) and text_of(node.value):
        return  # a docstring
    if isinstance(node, ast.FunctionDef | ast.ClassDef):
        place = f"{module} {node.name}"
    elif isinstance(node, ast.Assign | ast.AnnAssign) and place == module:
        target = node.targets[0] if isinstance(node, ast.Assign) else node.target
        place = f"{module} {ast.unparse(target)}"
    elif isinstance(node, ast.Call):
        name = getattr(node.func, "id", getattr(node.func, "attr", ""))
        if name in DEFINES:
            return
        place = next(map(text_of, node.args[REASONS.get(name, len(node.args)) :]), "") or place
    elif isinstance(node, ast.Dict) and place.endswith(" ENTRIES"):
        for key, value in zip(node.keys, node.values, strict=True):
            yield from texts(value, Code[key.attr].value)
        return
    for child in ast.iter_child_nodes(node):
        yield from texts(child, place)


def in_code():
    for path, tree in modules().items():
        module = str(path.relative_to(REPOSITORY / "keel").with_suffix(""))
        for statement in tree.body:
            yield from texts(statement, module)


def in_manual():
    """The generated page only repeats --help."""
    for page in sorted(set(DOCS.glob("*.md")) - {COMMANDS}):
        found = re.split(r"(?:\A#|^##+) (.+)$", page.read_text(), flags=re.MULTILINE)
        for heading, text in zip(found[1::2], found[2::2], strict=True):
            yield heading, " ".join(text.split())


def test_all_destructive_advice_is_listed_with_the_reason_why_it_is_safe():
    found = defaultdict(set)
    for place, text in (*in_code(), *in_manual()):
        found[place] |= words(text)
    said = {f"{place} | {' '.join(sorted(lost))}" for place, lost in found.items() if lost}
    rows = [row for row in LIST.read_text().splitlines() if row and not row.startswith("#")]
    listed = {" | ".join(row.split(" | ")[:2]) for row in rows}
    assert rows == sorted(rows)
    assert all(len(row.split(" | ")) == 3 for row in rows)
    assert said - listed == set(), "add a row to losses.txt that says why this advice is safe"
    assert listed - said == set(), "remove these stale rows from losses.txt"
