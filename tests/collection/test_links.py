"""Every page and section that a hint or a comment of the collection names is in the manual."""

import ast
import re

import pytest

from tests.house.docs_kit import DOCS, REPOSITORY
from tests.house.test_docs import anchors

COLLECTION = REPOSITORY / "ansible"
LINK = re.compile(r'(?:"([^"]+)" in )?docs/([\w-]+\.md)(?:#([\w-]+))?')
"""A link is `docs/PAGE.md`, `docs/PAGE.md#anchor`, or `"Heading" in docs/PAGE.md`."""


def texts(path):
    """Yield the file's text, and Python's strings, in which a link may span two literals."""
    text = path.read_text()
    yield re.sub(r"\s+(#\s)?", " ", text)
    if path.suffix == ".py":
        nodes = ast.walk(ast.parse(text))
        yield from (str(node.value) for node in nodes if isinstance(node, ast.Constant))


def broken_links(path):
    broken = set()
    for link in (link for text in texts(path) for link in LINK.finditer(text)):
        heading, name, anchor = link.groups()
        page = DOCS / name
        if (
            not page.is_file()
            or (heading and f"# {heading}\n" not in page.read_text())
            or (anchor and anchor not in anchors(page))
        ):
            broken.add(link[0])
    return broken


def test_every_link_of_the_collection_leads_to_a_page_and_its_heading():
    files = [path for path in COLLECTION.rglob("*") if path.is_file() and path.suffix != ".pyc"]
    assert any(LINK.search(path.read_text()) for path in files)
    assert {str(path): broken for path in files if (broken := broken_links(path))} == {}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("main.yml", "msg: Read docs/gone.md."),
        ("main.yml", "msg: Read docs/postgresql.md#gone."),
        ("main.yml", 'msg: >-\n  Read "Gone" in\n  docs/postgresql.md.'),
        ("main.yml", '# Read "Gone"\n# in docs/postgresql.md.'),
        ("hint.py", """HINT = ('Read "Gone" in '\n    f"docs/postgresql.md. {cause}")"""),
    ],
)
def test_a_broken_link_is_found(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    assert broken_links(tmp_path / name)
