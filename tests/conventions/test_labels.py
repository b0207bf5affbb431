"""The labels of invariants. CONTRIBUTING.md has the rules, in "Texts and commits"."""

import ast
import io
import re
import tokenize
from collections.abc import Iterator
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).parents[2]
LABEL = r"\b[A-Z]\d{1,2}\b"
DEFINITION = re.compile(rf"^(?:\* )?\(({LABEL})\) ", re.MULTILINE)
CITATION = re.compile(rf"(?<=[\w`'\")])\s+\({LABEL}(?:,\s+{LABEL})*\)(?![ \t]+\()")
"""A citation follows the words that it supports."""
OTHER_MEANING = {"S3"}  # Amazon's storage


def prose(source: str) -> Iterator[str]:
    """Yield the docstrings, and the comments. Adjacent lines of a comment are joined."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Expr(value=ast.Constant(value=str(text))):
                yield text
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    comments = "".join(
        token.string.lstrip("#") if token.type == tokenize.COMMENT else "\0"
        for token in tokens
        if token.type != tokenize.NL
    )
    yield from filter(None, comments.split("\0"))


def faults(source: str) -> list[str]:
    defined, cited, stray = set(), set(), set()
    for text in prose(source):
        defined |= set(DEFINITION.findall(text))
        sentences = DEFINITION.sub("", text)
        cited |= set(re.findall(LABEL, " ".join(CITATION.findall(sentences))))
        rest = re.sub(r"`[^`]*`", "", CITATION.sub("", sentences))
        stray |= set(re.findall(LABEL, rest)) - (OTHER_MEANING - defined)
    return [
        *(f"{label} is not defined here" for label in sorted(cited - defined)),
        *(f"{label} is never cited" for label in sorted(defined - cited - stray)),
        *(f"{label} is not in parentheses after a sentence" for label in sorted(stray)),
    ]


@pytest.mark.parametrize("directory", ["keel", "ansible", "netns"])
def test_a_label_is_cited_in_its_own_module_and_after_a_sentence(directory):
    sources = {path: path.read_text() for path in (REPOSITORY / directory).rglob("*.py")}
    found = {path: faults(text) for path, text in sources.items() if re.search(LABEL, text)}
    assert [f"{path}: {fault}" for path in found for fault in found[path]] == []


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("x = 1  # The file is written first (A1).", []),
        ("x = 1", ["A1 is never cited"]),
        ("x = 1  # The file is written first (A1, B2).", ["B2 is not defined here"]),
        ("x = 1  # (A1)", ["A1 is not in parentheses after a sentence"]),
        ('"""A1."""', ["A1 is not in parentheses after a sentence"]),
        ("# See (keel.formats.codec, A1).", ["A1 is not in parentheses after a sentence"]),
    ],
)
def test_each_misuse_of_a_label_is_found(line, expected):
    assert faults(f'"""Invariants:\n* (A1) Write first.\n"""\n{line}\n') == expected
