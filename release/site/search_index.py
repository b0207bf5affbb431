"""Adds to the theme's list of sections what ranking.js needs, and installs the search."""

import json
import re
import shutil
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import urljoin

from mkdocs.exceptions import PluginError
from mkdocs.structure.pages import Page
from mkdocs.structure.toc import AnchorLink

SUBJECTS = Path(__file__).with_name("subjects.txt")
WEIGHTS = {"Reference": 0.7, "Internals": 0.45}
"""The pages of these parts of the manual's index rank below the instructions."""
PAGE_WEIGHTS = {"docs/commands.html": 0.55, "docs/postgresql-design.html": WEIGHTS["Internals"]}
COMMON_TASK = 1.2
"""The weight of a section in subjects.txt, on whichever page."""
LISTS_OF_PAGES = {"docs/index.html"}
"""A hit on such a page would only lead to another page."""
DATABASE_PAGES = re.compile(r"docs/postgresql|ansible/CHANGELOG|.*#postgresql$")


def install_search(site: Path, pages: list[Page]) -> None:
    index_file = site / "search/search_index.json"
    index = json.loads(index_file.read_text())
    by_url = {page.url: page for page in pages}
    links = link_texts(pages)
    subjects = read_subjects()
    sections = []
    for section in index["docs"]:
        location = section["location"]
        url, _, anchor = location.partition("#")
        if url in LISTS_OF_PAGES:
            continue
        page = by_url[url]
        part = page.parent.title if page.parent else ""
        own_subjects = subjects.pop(location, [])
        weight = PAGE_WEIGHTS.get(url, WEIGHTS.get(part, 1))
        is_database = bool(DATABASE_PAGES.match(location))
        parents = headings_above(anchor, page.toc) or []
        facts = {
            "page": f"{part}: {page.title}" if part == "PostgreSQL" else page.title,
            "parents": [*parents, "PostgreSQL"] if is_database else parents,
            "subjects": own_subjects,
            "links": sorted(links[location]),
            "weight": COMMON_TASK if own_subjects else weight,
            "isDatabase": is_database,
        }
        sections.append(section | facts)
    if subjects:
        raise PluginError(f"{SUBJECTS} names sections that do not exist: {', '.join(subjects)}")
    index_file.write_text(json.dumps(index | {"docs": sections}))
    (worker,) = site.glob("assets/javascripts/workers/search.*.min.js")
    shutil.copyfile(Path(__file__).with_name("search_worker.js"), worker)


def read_subjects() -> dict[str, list[str]]:
    rows = re.findall(r"^([^#\s]+)(#\S+)?: (.*)", SUBJECTS.read_text(), flags=re.MULTILINE)
    return {
        urljoin("docs/", f"{page}.html{anchor}"): text.split("; ") for page, anchor, text in rows
    }


def headings_above(anchor: str, headings: Iterable[AnchorLink]) -> list[str] | None:
    for heading in headings:
        if heading.id == anchor:
            return []
        if (below := headings_above(anchor, heading.children)) is not None:
            return [heading.title, *below]
    return None


def link_texts(pages: list[Page]) -> defaultdict[str, set[str]]:
    """Return what the manual calls each section in its links, which are often other words.

    The first cell of a table's row, such as a symptom, describes a cell that has only links.
    """
    texts = defaultdict(set)
    for page in pages:
        html = page.content or ""
        links = re.findall(r'<a href="([^"]+)">(.*?)</a>', html, flags=re.DOTALL)
        for first, second in re.findall(r"<tr>\n<td[^>]*>(.*)</td>\n<td[^>]*>(.*)</td>", html):
            if page.url in LISTS_OF_PAGES:
                links += [(target, second) for target in re.findall(r'href="([^"]+)"', first)]
            elif re.fullmatch(r"(<a [^>]*>((?!</a>).)*</a>(, )?)+", second):
                links += [(target, first) for target in re.findall(r'href="([^"]+)"', second)]
        for target, text in links:
            texts[urljoin(page.url, target)].add(text)
    return texts
