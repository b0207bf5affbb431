"""The site of `make docs` in Chromium, which can reach no other host. Run `make docs-test`."""

import json
import re
import threading
import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.conventions.docs_kit import DOCS, REPOSITORY
from tests.page.chromium import ANSWER_SECONDS, PHONE, chromium

PAGES = ["index", *(f"docs/{one.stem}" for one in sorted(DOCS.glob("*.md")))]
LAPTOP = 1280
SHOWN_LINES = """(() => {
    const range = document.createRange();
    range.selectNodeContents(e);
    return new Set([...range.getClientRects()].filter(box => box.width).map(box => box.top)).size;
})()"""
BROKEN_WORDS = r"""(() => {
    const texts = document.createTreeWalker(e, NodeFilter.SHOW_TEXT), broken = [];
    while (texts.nextNode()) {
        for (const word of texts.currentNode.data.matchAll(/\S*-\S*/g)) {
            const range = document.createRange();
            range.setStart(texts.currentNode, word.index);
            range.setEnd(texts.currentNode, word.index + word[0].length);
            const tops = new Set([...range.getClientRects()].map(box => box.top));
            if (tops.size > 1) broken.push(word[0]);
        }
    }
    return broken;
})()"""
FITS_A_PHONE = 30
QUERIES = Path(__file__).with_name("queries.txt")
FEWEST_ANSWERS = 46


@pytest.fixture(scope="module")
def site():
    """The site is below a path, as on GitHub Pages."""
    handler = partial(SimpleHTTPRequestHandler, directory=REPOSITORY / "build")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/site/"
        server.shutdown()


@pytest.fixture(scope="module")
def tab():
    with chromium() as opened:
        yield opened


def wait_for(observe):
    end = time.monotonic() + ANSWER_SECONDS
    while not (found := observe()):
        assert time.monotonic() < end
        time.sleep(0.1)
    return found


def search(tab, site, words):
    """Return the first three hits, as `page#section`. A hit is the best section of one page."""

    def enter(text):
        tab.evaluate(f"""{{
            const field = document.querySelector(".md-search__input");
            field.focus();
            field.value = {json.dumps(text)};
            field.dispatchEvent(new KeyboardEvent("keyup"));
        }}""")
        return tab.each(".md-search-result__meta")[0]

    # The field ignores input until the index has loaded.
    wait_for(lambda: enter("") == "Type to start searching")
    wait_for(lambda: "matching" in enter(words))
    best = "(e.querySelector(':scope > a + a') ?? e.querySelector('a')).href"
    links = tab.each(".md-search-result__item", best)[:3]
    return [re.sub(r"^docs/|\.html[^#]*", "", link.removeprefix(site)) for link in links]


def foreign_requests(tab, site):
    return [url for url in tab.requests() if not url.startswith(site)]


@pytest.mark.parametrize(
    ("words", "section"),
    [
        ("member-down", "trouble#member-down"),
        ("getting started", "mesh"),
        ("dropped table", "postgresql#getting-a-dropped-table-back"),
        ("planned maintenance", "monitoring#planned-maintenance"),
        ("logs", "trouble#logs"),
        ("token expired", "members#an-expired-or-lost-token"),
        ("LXC", "install#keel-inside-a-container"),
        ("Proxmox", "install#keel-inside-a-container"),
    ],
)
def test_the_search_finds_the_section(tab, site, words, section):
    tab.open(site)
    assert section in search(tab, site, words)
    assert foreign_requests(tab, site) == []


def test_small_words_and_punctuation_do_not_change_the_hits(tab, site):
    tab.open(site)
    assert search(tab, site, "How do I add a guest?") == search(tab, site, "add guest")


def test_the_search_answers_most_queries_of_an_operator(tab, site):
    rows = [row.split(" | ") for row in QUERIES.read_text().splitlines() if row[0] != "#"]
    tab.open(site)
    missed = {}
    for query, sections in rows:
        if not set(hits := search(tab, site, query)) & set(sections.split()):
            missed[query] = hits
    assert len(rows) - len(missed) >= FEWEST_ANSWERS, missed


@pytest.mark.parametrize("page", ["design", "protocol"])
def test_the_diagrams_are_drawn(tab, site, page):
    diagrams = (DOCS / f"{page}.md").read_text().count("```mermaid")
    assert diagrams
    tab.open(f"{site}docs/{page}.html")
    wait_for(lambda: tab.each(".diagram > svg", "e.clientHeight > 100") == [True] * diagrams)
    assert foreign_requests(tab, site) == []


@pytest.mark.parametrize("page", PAGES)
def test_a_laptop_hides_no_part_of_a_command(tab, site, page):
    tab.open(f"{site}{page}.html", width=LAPTOP)
    is_cut = "e.scrollWidth > e.clientWidth + 1"
    texts = tab.each("article pre:not(.sample) > code", f"{is_cut} && e.textContent")
    assert [text for text in texts if text] == []


@pytest.mark.parametrize("width", [LAPTOP, PHONE])
@pytest.mark.parametrize("page", PAGES)
def test_no_line_ends_at_a_hyphen_of_inline_code(tab, site, page, width):
    tab.open(f"{site}{page}.html", width=width)
    broken = [
        word for words in tab.each("article :not(pre) > code", BROKEN_WORDS) for word in words
    ]
    assert [word for word in broken if width == LAPTOP or len(word) <= FITS_A_PHONE] == []


@pytest.mark.parametrize("width", [LAPTOP, PHONE])
@pytest.mark.parametrize(
    ("page", "text"),
    [
        ("index", "root certificate (10 years)"),
        ("docs/design", "entrypoints/"),
        ("docs/doctor", "RESULT"),
        ("docs/monitoring", "All is well."),
        ("docs/monitoring", "BEGIN"),
        ("docs/network", "RTT"),
        ("docs/reference-mesh", "ALLOWED-IPS"),
    ],
)
def test_a_diagram_or_a_sample_keeps_its_lines(tab, site, page, text, width):
    tab.open(f"{site}{page}.html", width=width)
    blocks = tab.each("article pre > code", f"[e.textContent, {SHOWN_LINES}]")
    ((sample, shown),) = (block for block in blocks if text in block[0])
    assert shown == len([line for line in sample.splitlines() if line])


@pytest.mark.parametrize("page", PAGES)
def test_a_phone_hides_no_command_and_no_column(tab, site, page):
    tab.open(f"{site}{page}.html", width=PHONE)
    assert tab.evaluate("document.documentElement.scrollWidth") == PHONE
    is_cut = f"e.getBoundingClientRect().right > {PHONE} || e.scrollWidth > e.clientWidth + 1"
    texts = tab.each("article :is(code, td):not(.sample > code)", f"({is_cut}) && e.textContent")
    assert [text for text in texts if text] == []


def test_a_phone_shows_the_heading_of_each_cell(tab, site):
    tab.open(f"{site}docs/trouble.html", width=PHONE)
    labels = tab.each("td", "getComputedStyle(e, '::before').content")
    assert labels[:3] == ['"what happened"', '"command"', '"where"']
