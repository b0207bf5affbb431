"""Every path of the project that CONTRIBUTING.md and the design name exists."""

import re

import pytest

from tests.conventions.docs_kit import DOCS, REPOSITORY

DESIGN = DOCS / "design.md"
BASES = {
    REPOSITORY / "CONTRIBUTING.md": (".", "keel/mesh/monitoring"),
    DESIGN: (".", "keel/mesh"),
}
"""The directories in which the paths of each page begin, as the page says."""
BLOCK = re.compile(r"^```\w*\n(.*?)^```", re.MULTILINE | re.DOTALL)
PATH = re.compile(r"[\w.*-]+(/[\w.*-]*)+|[\w.-]+\.(py|toml|yml|txt|md)")
GENERATED_OR_PLACEHOLDER = re.compile(r"build/|.*\bPAGE\b")


def missing(text, bases):
    """Return the relative paths in backquotes that do not exist, also those within a command."""
    words = " ".join(re.findall(r"`([^`]+)`", BLOCK.sub("", text))).split()
    return [
        path
        for path in words
        if PATH.fullmatch(path) and not GENERATED_OR_PLACEHOLDER.match(path)
        if not any(any((REPOSITORY / base).glob(path.rstrip("/"))) for base in bases)
    ]


def paths_of_tree(tree):
    """Yield the full path of each entry. A line that only continues a description has none."""
    parents = []
    for indent, name in re.findall(r"^( {0,8})(\S+)", tree, flags=re.MULTILINE):
        parents[len(indent) // 2 :] = [name]
        yield REPOSITORY.joinpath(*parents)


@pytest.mark.parametrize("page", BASES, ids=lambda page: page.name)
def test_every_path_in_the_text_exists(page):
    assert missing(page.read_text(), BASES[page]) == []


def test_a_wrong_path_is_found():
    text = "`keel/formats/old_formats.py`, `keel/mesh/old_formats.py` and `netns/absent NAME`"
    assert missing(text, BASES[DESIGN]) == ["keel/mesh/old_formats.py", "netns/absent"]


def test_every_entry_of_the_tree_in_the_design_exists():
    (tree,) = (block for block in BLOCK.findall(DESIGN.read_text()) if block.startswith("keel/"))
    paths = list(paths_of_tree(tree))
    assert REPOSITORY / "keel/mesh/etcd/local" in paths
    assert [path for path in paths if not path.exists()] == []
