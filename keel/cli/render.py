"""Errors, tables and plans as text and as JSON."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

from keel.cli.command_types import Report, report
from keel.errors import KeelError, PeerError, Refused
from keel.outcome import Plan, Waiting
from keel.record_types import fields_of

MAX_TEXT = 1000
_RED_BOLD = "\x1b[1;31m"
_RESET = "\x1b[0m"


def wants_color(choice: str, stream: TextIO, environ: Mapping[str, str]) -> bool:
    """--color wins over the environment; an empty NO_COLOR means unset."""
    if choice != "auto":
        return choice == "always"
    return stream.isatty() and not environ.get("NO_COLOR") and environ.get("TERM") != "dumb"


def error_text(error: KeelError, *, color: bool = False) -> str:
    """The two lines of every failure: what is wrong, and what to type."""
    label = f"{_RED_BOLD}error:{_RESET}" if color else "error:"
    summary, remedy = harmless(error.summary()), harmless(error.remedy())
    if len(summary) > MAX_TEXT:  # it may quote a command line or another program
        summary = f"{summary[:MAX_TEXT]}..."
    return f"keel: {label} {summary}\nkeel: hint: {remedy}"


def error_document(error: KeelError) -> dict[str, str]:
    document = {"code": error.code, "summary": error.summary(), "remedy": error.remedy()}
    if isinstance(error, Refused):
        document["rule"] = error.rule
    if isinstance(error, PeerError):
        document |= {"member": error.member, "rule": error.reason}
    return document


def harmless(text: str) -> str:
    """Escape control characters: text from another node or program must not steer a terminal."""
    return "".join(
        char if char == "\n" or char.isprintable() else ascii(char)[1:-1] for char in text
    )


def json_text(document: object) -> str:
    """Printable ASCII only, for the same reason as in `harmless`."""
    return json.dumps(document, indent=2, ensure_ascii=True).replace("\x7f", "\\u007f")


def table(headers: Sequence[str], rows: Iterable[Iterable[object] | Mapping[str, object]]) -> str:
    """Empty cells read <none>, so that awk counts columns right. A row that is a mapping has its
    values in the order of the headers."""
    values = [row.values() if isinstance(row, Mapping) else row for row in rows]
    body = [["<none>" if cell in (None, "") else str(cell) for cell in row] for row in values]
    cells = [list(headers), *body]
    widths = [max(len(row[column]) for row in cells) for column in range(len(headers))]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in cells
    )


def plan_text(plan: Plan) -> str:
    lines = [step.text for step in plan.steps]
    lines += [f"waits for {item.waiting_for}: {item.why}" for item in plan.waiting]
    return "\n".join(lines) if lines else "nothing to do"


def plan_report(plan: Plan) -> Report:
    return report("keel.plan/1", plan_text(plan), **plan_fields(plan))


def plan_fields(plan: Plan) -> dict[str, Any]:
    return {
        "steps": [fields_of(step) for step in plan.steps],
        "waiting": waiting_rows(plan.waiting),
    }


def waiting_rows(waiting: Iterable[Waiting]) -> list[dict[str, object]]:
    return [{"what": wait.what, "for": wait.waiting_for, "why": wait.why} for wait in waiting]


def refusable(refusal: Refused | None, schema: str, text: str, **fields: Any) -> Report:
    """A dry run's report, followed by the refusal if the real run would meet one."""
    if refusal is None:
        return report(schema, text, **fields, refused=None)
    notes = [line.removeprefix("keel: ") for line in error_text(refusal).splitlines()]
    refused = error_document(refusal)
    return report(schema, text, **fields, refused=refused, notes=notes, exit=refusal.exit)
