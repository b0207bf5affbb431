"""`make commands` writes docs/rules.md: every rule of a refusal, with its message."""

import ast
import functools
import re
import sys
from collections import defaultdict
from pathlib import Path

from keel import rule_names
from keel.cli.command_reference import markdown
from keel.mesh.etcdmsg import verifygrants
from tests.house.docs_kit import REPOSITORY, modules

INTRODUCTION = """\
<!-- Generated from the code by `make commands`. Do not edit. -->

# Rules of refusals

Programs can match the field `rule` of [an error](json.md#errors), because a rule never changes. A
later release may add rules. If another member has failed, the rule can also be an error's code.

Each row has one of the rule's messages, in which … stands for a part that varies. A message may
change in any release. If keel composes the whole message, the row has the rule's meaning instead.

| rule | message |
|---|---|
"""
CALLS = {
    "Refused": (0, 1),
    "PeerError": (1, 2),
    "Obstacle": (0, 1),
    "_bad": (0, 1),
    "_plain": (1, 2),
    "plain": (0, 1),
    "refusal": (0, None),
    "refuse_pending": (1, None),
    "refuse_too_old": (1, None),
    "rejected_as": (0, None),
}
"""The calls that take a rule, with the positions of the rule and of the message."""
RULE = re.compile(r"[\w-]+")
VARIES = "…"
FEWEST_WORDS = 2
MEANINGS = Path(__file__).with_name("meanings.txt")


def assignments(nodes):
    """Return the value of each name that these nodes assign."""
    return {
        node.targets[0].id: node.value
        for node in nodes
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
    }


def text_of(node, names):
    """Return the text of an expression, as far as it is constant."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return "".join(text_of(part, names) for part in parts)
        case ast.BinOp(left=left, op=ast.Add(), right=right):
            return text_of(left, names) + text_of(right, names)
        case ast.IfExp(body=first):
            return text_of(first, names)
        case ast.Attribute(value=ast.Name(id="rule_names"), attr=name):
            return getattr(rule_names, name)
        case ast.Name(id=name) if name in names:
            return text_of(names[name], names | {name: None})
    return VARIES


def candidates(node):
    """Yield the expressions of the rules that this node names, each with that of its message."""
    match node:
        case ast.Call(func=ast.Name(id="Rules"), args=rules):
            yield from ((rule, None) for rule in rules)
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)) if name in CALLS:
            arguments = dict(enumerate(node.args))
            yield tuple(map(arguments.get, CALLS[name]))
        case ast.FunctionDef(name=name) if name in CALLS:
            yield from ((default, None) for default in node.args.defaults)


def refusals(node, names):
    """Yield each rule below this node with its message. `names` collects the assignments so far."""
    if isinstance(node, ast.FunctionDef):
        names = dict(names)
    names |= assignments([node])
    for rule, message in candidates(node):
        if RULE.fullmatch(name := text_of(rule, names)):
            yield name, text_of(message, names)
    for child in ast.iter_child_nodes(node):
        yield from refusals(child, names)


def constants(tree):
    """Return the module's own constants, and those that it imports from keel."""
    found = assignments(tree.body)
    for node in tree.body:
        if isinstance(node, ast.ImportFrom):
            source = modules().get(REPOSITORY / f"{node.module.replace('.', '/')}.py")
            there = assignments(source.body) if source else {}
            found |= {alias.name: there.get(alias.name) for alias in node.names}
    return found


@functools.cache
def rules():
    """Return the messages of each rule, each with its module."""
    found = defaultdict(list)
    for path, tree in modules().items():
        for rule, message in refusals(tree, constants(tree)):
            found[rule].append((message, path.relative_to(REPOSITORY)))
    return dict(found)


def description(uses):
    """Take the shortest message that says something, because longer ones are for special cases."""
    first_sentences = (re.split(r"\. |\n", message)[0] for message, _ in uses)
    for sentence in sorted(first_sentences, key=len):
        if len(re.findall(r"\w+", sentence)) >= FEWEST_WORDS:
            return markdown(re.sub(f"{VARIES}( ?{VARIES})+", VARIES, sentence))
    return None


def meanings():
    """Return the meaning of each rule that has no constant message."""
    found = dict(row.split(" | ") for row in MEANINGS.read_text().splitlines() if row[0] != "#")
    for kind, names in verifygrants.RULES.items():
        subject = verifygrants.SUBJECTS[kind]
        found[names.malformed] = f"{subject} is malformed"
        found[names.signature] = f"{subject} has no valid signature"
        found[names.other_mesh] = f"{subject} is for another mesh"
    return found


def page():
    chapters = re.findall(r"^### (.+)$", (REPOSITORY / "docs/trouble.md").read_text(), re.MULTILINE)
    rows = []
    for rule, uses in sorted(rules().items()):
        name = f"[`{rule}`](trouble.md#{rule})" if rule in chapters else f"`{rule}`"
        text = description(uses) or meanings().get(rule)
        assert text, f"add the meaning of {rule} to {MEANINGS}"
        rows.append(f"| {name} | {text} |\n")
    return INTRODUCTION + "".join(rows)


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(page())
