"""Renders the status as one self-contained HTML page. Only this module imports jinja2.

Invariants:
* (H1) Names and texts come from other machines, so every value is escaped. No template marks a
  value as safe, and every attribute is quoted.
* A character that is not printable is shown as an escape sequence. Such a character could hide or
  reorder the text of a command.
* The page has no script and loads nothing. Its Content-Security-Policy allows only the page's own
  style sheet and icon, in case a template breaks (H1).
"""

import base64
import hashlib
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

import jinja2

import keel
from keel.cli import render, status_details
from keel.cli.page import backups, drawing, timeline
from keel.mesh.monitoring.deciding import stories, verdict
from keel.mesh.monitoring.deciding.site_status import SiteRow
from keel.mesh.monitoring.deciding.status_document import Status
from keel.ports import Host
from keel.ports.page_server import Page
from keel.results.errors import KeelError, Refused, StateCorrupt
from keel.text import hint_steps

SIGNATURE = b"<!doctype html>\n<!-- keel status page -->\n"
"""The beginning of every page. `write` replaces no other file."""
MAX_FILE_BYTES = 16 << 20
FILE_MODE = 0o600  # The page has the output of the checks.


def status_page(
    status: Status, stored: backups.Backups, now: datetime, refresh_seconds: int | None = None
) -> Page:
    groups = _by_site(status)
    return _render(
        "status.html",
        now,
        refresh_seconds,
        status=status,
        backups=stored,
        stories=stories.critical_first(status.warnings),
        health_text=verdict.health_text(status.verdict),
        etcd_text=verdict.etcd_text(status.verdict),
        members_text=verdict.members_text(status.verdict),
        groups=groups,
        drawing=drawing.draw([row for _, rows in groups for row in rows], status.paths),
        ipv4_addresses=sorted(status_details.ipv4_addresses(status).items()),
        bars=timeline.bars(status.etcd, now),
        marks=timeline.marks(),
    )


def _by_site(status: Status) -> list[tuple[SiteRow | None, list[verdict.OverviewRow]]]:
    """Group the members. The last group has those that are alone at a site without a name."""
    site_of = {name: site for site in status.sites for name in site.members}
    groups = (
        (site, [row for row in status.overview if site_of.get(row.name) is site])
        for site in (*status.sites, None)
    )
    return [(site, rows) for site, rows in groups if rows]


def error_page(error: KeelError, now: datetime, refresh_seconds: int) -> Page:
    return _render("error.html", now, refresh_seconds, error=error)


def write(host: Host, status: Status, file: Path) -> None:
    """Write the page to a file. An earlier page is replaced atomically, and keeps its mode."""
    if not _may_replace(host, file):
        raise Refused(
            "page-file",
            f"cannot write the page to {file}: the path exists and is not a status page",
            "give --html the name of a new file, or of a page that keel has written",
        )
    page = status_page(status, backups.collect(host), host.clock.now())
    mode, _ = host.files.access(file) or (FILE_MODE, None)
    host.files.write(file, page.html, mode=mode)


def _may_replace(host: Host, file: Path) -> bool:
    """The command runs as root, so a slip could otherwise replace /dev/null or a key."""
    try:
        content = host.files.read(file, max_bytes=MAX_FILE_BYTES)
    except StateCorrupt:  # The path is not a regular file, or the file is too large.
        return False
    return not content or content.startswith(SIGNATURE)


def _render(name: str, now: datetime, refresh_seconds: int | None, **values: object) -> Page:
    templates = _templates()
    style = templates.get_template("page.css").render()
    digest = base64.b64encode(hashlib.sha256(style.encode()).digest()).decode()
    policy = (
        f"default-src 'none'; style-src 'sha256-{digest}'; img-src data:; base-uri 'none';"
        " form-action 'none'"
    )
    html = templates.get_template(name).render(
        values, now=now, refresh_seconds=refresh_seconds, policy=policy, version=keel.VERSION
    )
    return Page(html=html.encode(), policy=policy)


@cache
def _templates() -> jinja2.Environment:
    templates = jinja2.Environment(
        loader=jinja2.PackageLoader("keel.cli", "page"),
        autoescape=True,  # Names and texts come from other machines.
        finalize=_printable,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,  # After an upgrade, new templates might not fit the running code.
    )
    templates.filters |= {
        "relative_to": timeline.relative_text,
        "round_trip": drawing.round_trip_text,
        "steps": hint_steps.steps,
        "utc": _utc_text,
    }
    return templates


def _printable(value: object) -> object:
    """Prepare a value for output. The result of a macro is HTML, and has passed here already."""
    if isinstance(value, float):
        return round(value, 1)
    return value if hasattr(value, "__html__") else render.harmless(str(value))


def _utc_text(when: datetime) -> str:
    return f"{when.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
