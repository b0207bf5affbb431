"""Every link in the manual, and every page that a hint or a comment names, leads to its text."""

import functools
import re

import pytest

from tests.conventions.docs_kit import DOCS, REPOSITORY

PAGES = [*REPOSITORY.glob("*.md"), *DOCS.glob("*.md")]
PAGES += [REPOSITORY / "netns/README.md", REPOSITORY / "tests/simulation/README.md"]
SOURCES = (".github", "ansible", "debian", "keel", "netns", "release", "systemd")
LINK = re.compile(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)")
MENTION = re.compile(
    r"""(?:
        (?: "(?P<heading>[^"]+)" | `(?P<quoted>[a-z-]+)` | (?P<code>[a-z]+(?:-[a-z]+)+) )
        \ in\ (?:/usr/share/doc/keel/)?
    )?
    docs/(?P<page>[\w-]+\.md)(?:\#(?P<anchor>[\w-]+))?""",
    re.VERBOSE,
)


def anchor_of(heading):
    """Return the anchor that GitHub creates for a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@functools.cache
def anchors(page):
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    return {anchor_of(heading) for heading in re.findall(r"^#+ (.+)$", text, flags=re.MULTILINE)}


def exists(page, anchor):
    return page.is_file() and (not anchor or anchor in anchors(page))


def mentions(source):
    """Yield each page that a file names, with the anchor of the section if it names one."""
    if "docs/" not in source:  # The search below is slow.
        return
    joined = re.sub(r"""["']\n\s*f?["']""", "", source)  # Python joins adjacent strings.
    unwrapped = re.sub(r"\s*\n\s*(# )?", " ", joined)
    for found in MENTION.finditer(unwrapped):
        section = found["heading"] or found["quoted"] or found["code"] or found["anchor"]
        yield found["page"], anchor_of(section or "")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_link_leads_to_a_page_and_its_heading(page):
    broken = [
        f"{name}#{anchor}"
        for name, anchor in LINK.findall(page.read_text())
        if not exists(page.parent / name if name else page, anchor)
    ]
    assert broken == []


@pytest.mark.parametrize(
    ("source", "anchor"),
    [
        ("See docs/a.md", ""),
        ("See docs/a.md#the-end", "the-end"),
        ("see etcd-full in docs/a.md", "etcd-full"),
        ("the section `clone` in /usr/share/doc/keel/docs/a.md", "clone"),
        ('# Follow "Retire\n# wg0" in docs/a.md', "retire-wg0"),
        ("""'see "Retire wg0"'\n    f' in docs/a.md'""", "retire-wg0"),
    ],
)
def test_a_mention_is_found_with_its_section(source, anchor):
    assert list(mentions(source)) == [("a.md", anchor)]


def test_every_page_and_section_that_a_hint_or_a_comment_names_exists():
    files = [path for name in SOURCES for path in (REPOSITORY / name).rglob("*")]
    named = {
        (str(path.relative_to(REPOSITORY)), page, anchor)
        for path in files
        if path.is_file() and path.suffix != ".pyc"
        for page, anchor in mentions(path.read_text(errors="replace"))
    }
    assert ("keel/cli/mesh.py", "install.md", "uninstall") in named
    assert [one for one in sorted(named) if not exists(DOCS / one[1], one[2])] == []
