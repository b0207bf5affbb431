"""MkDocs' hooks. They adapt the manual, which is written in GitHub's Markdown, to the site."""

import itertools
import posixpath
import re
from pathlib import Path

from code_blocks import mark_code
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.nav import Navigation
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url
from search_index import install_search

INDEX = "docs/index.md"
DIAGRAM_SCRIPTS = ["mermaid/dist/mermaid.min.js", "diagrams.js"]
PAGES: list[Page] = []


def on_config(config: MkDocsConfig) -> None:
    """Each heading of the index is a section of the navigation, and each row is a page."""
    config.nav = [{"Contents": INDEX}]
    for section in Path(config.docs_dir, INDEX).read_text().split("\n## ")[1:]:
        heading, _, table = section.partition("\n")
        links = re.findall(r"^\| \[(.+?)\]\((.+?)\)", table, flags=re.MULTILINE)
        pages = [{title: posixpath.normpath(f"docs/{path}")} for title, path in links]
        config.nav.append({heading: pages})


def on_page_markdown(markdown: str, **_: object) -> str:
    return indent_lists(markdown)


def indent_lists(markdown: str) -> str:
    """Indent the rest of each list item by four spaces. With fewer, the list would end there."""
    lines = []
    indent = ""
    is_code = False
    for line in markdown.splitlines():
        if indent and line.startswith(indent):
            lines.append(f"    {line.removeprefix(indent)}")
            continue
        if line.startswith("```"):
            is_code = not is_code
        if line:
            marker = re.match(r"(\*|\d+\.) ", line)
            indent = " " * marker.end() if marker and not is_code else ""
            if indent:
                lines.append("")  # An item after a nested block must begin a paragraph.
        lines.append(line)
    return "\n".join(lines)


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Unescape the bars in tables, mark up tables and code, and load Mermaid for diagrams."""
    html = re.sub(r"<td>.*</td>", lambda cell: cell[0].replace("\\|", "|"), html)
    html = re.sub(r"<table>.*?</table>", lambda table: label_cells(table[0]), html, flags=re.DOTALL)
    html = mark_code(html)
    if 'class="diagram"' in html:
        for script in DIAGRAM_SCRIPTS:
            html += f'<script defer src="{get_relative_url(script, page.url)}"></script>'
    return html


def label_cells(table: str) -> str:
    """Give each cell the heading of its column, which site.css shows on a phone."""
    headings = re.findall(r"<th>(.*?)</th>", table)
    labels = itertools.cycle(re.sub(r"<.*?>", "", one).replace('"', "&quot;") for one in headings)
    return re.sub("<td>", lambda _: f'<td data-column="{next(labels)}">', table)


def on_nav(nav: Navigation, **_: object) -> None:
    PAGES[:] = nav.pages


def on_post_build(config: MkDocsConfig) -> None:
    install_search(Path(config.site_dir), PAGES)
