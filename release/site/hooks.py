"""MkDocs' hooks. They adapt the manual, which is written in GitHub's Markdown, to the site."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url

INDEX = "docs/index.md"
MERMAID = "mermaid/dist/mermaid.min.js"


def on_config(config: MkDocsConfig) -> None:
    """Each heading of the index is a section of the navigation, and each row is a page."""
    config.nav = [{"Contents": INDEX}]
    for section in Path(config.docs_dir, INDEX).read_text().split("\n## ")[1:]:
        heading, _, table = section.partition("\n")
        links = re.findall(r"^\| \[(.+?)\]\((.+?)\)", table, flags=re.MULTILINE)
        pages = [{title: posixpath.normpath(f"docs/{path}")} for title, path in links]
        config.nav.append({heading: pages})


def on_page_markdown(markdown: str, **_: object) -> str:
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
    """Unescape the bars in tables, and load Mermaid, which the theme would otherwise download."""
    html = re.sub(r"<td>.*</td>", lambda cell: cell[0].replace("\\|", "|"), html)
    if 'class="mermaid"' in html:
        html += f'<script src="{get_relative_url(MERMAID, page.url)}"></script>'
    return html
