"""The site of `make docs` in Chromium, which can reach no other host. Run `make docs-test`."""

import json
import threading
import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.house.docs_kit import DOCS, REPOSITORY
from tests.page.chromium import ANSWER_SECONDS, PHONE, chromium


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
        time.sleep(0.5)
    return found


def search(tab, words):
    """Return the links of the results. The field ignores input until the index has loaded."""

    def results():
        tab.evaluate(f"""{{
            const field = document.querySelector(".md-search__input");
            field.focus();
            field.value = {json.dumps(words)};
            field.dispatchEvent(new KeyboardEvent("keyup"));
        }}""")
        return tab.each(".md-search-result__link", "e.href.replace(/\\?[^#]*/, '')")

    return wait_for(results)


def foreign_requests(tab, site):
    return [url for url in tab.requests() if not url.startswith(site)]


@pytest.mark.parametrize(
    ("words", "section"),
    [
        ("member-down", "trouble.html#member-down"),
        ("getting started", "mesh.html"),
        ("dropped table", "postgresql.html#getting-a-dropped-table-back"),
        ("planned maintenance", "monitoring.html#planned-maintenance"),
    ],
)
def test_the_search_finds_the_section_first(tab, site, words, section):
    tab.open(site)
    assert f"{site}docs/{section}" in search(tab, words)[:3]
    assert foreign_requests(tab, site) == []


@pytest.mark.parametrize("page", ["design", "protocol"])
def test_the_diagrams_are_drawn(tab, site, page):
    diagrams = (DOCS / f"{page}.md").read_text().count("```mermaid")
    assert diagrams
    tab.open(f"{site}docs/{page}.html")
    wait_for(lambda: tab.each("div.mermaid", "e.offsetHeight > 100") == [True] * diagrams)
    assert foreign_requests(tab, site) == []


@pytest.mark.parametrize("page", ["index", "docs/recovery", "docs/spec", "docs/trouble"])
def test_a_page_fits_on_a_phone(tab, site, page):
    tab.open(f"{site}{page}.html", width=PHONE)
    assert tab.evaluate("document.documentElement.scrollWidth") == PHONE
