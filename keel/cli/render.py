"""Formats errors, tables and plans as text and as JSON."""

import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import Any, TextIO

from keel.cli.command_types import Color, Line, Report, Span, report
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.outcome import Plan, Waiting
from keel.results.remedy import documents
from keel.text import wrapping
from keel.values.record_types import fields_of

MAX_TEXT = 1000
MAX_COMMANDS_IN_LINE = 2
GAP = "  "
MIN_SENTENCE_COLUMNS = 24
DRY_RUN = "Dry run: nothing was changed."
_RESET = "\x1b[0m"
_CLEAR_SCREEN = "\x1b[H\x1b[J"
_CUT_OFF = "(The rest does not fit on the screen.)"

Column = Sequence[str]  # The header, and then the cells.


def wants_color(choice: str, stream: TextIO, environ: Mapping[str, str]) -> bool:
    """--color overrides the environment. An empty NO_COLOR counts as unset."""
    if choice != "auto":
        return choice == "always"
    return stream.isatty() and not environ.get("NO_COLOR") and environ.get("TERM") != "dumb"


def colored(lines: Iterable[Line]) -> str:
    """Return harmless text. Its only escape sequences are the colors."""
    return "\n".join("".join(map(_paint, line)) for line in lines)


def _paint(span: Span) -> str:
    text = harmless(span.text)
    return f"\x1b[{span.color.value}m{text}{_RESET}" if span.color else text


def screen(text: str, height: int) -> str:
    """Return the text as a new screen, cut off so that its first line does not scroll away.

    The cursor takes the last line. A height of 0 is unknown.
    """
    lines = text.split("\n")
    if 2 < height <= len(lines):
        lines = [*lines[: height - 2], _CUT_OFF]
    return _CLEAR_SCREEN + "\n".join(lines)


def error_text(error: KeelError, *, color: bool = False) -> str:
    """Return the two lines of an error: what is wrong, and what to do."""
    label = _paint(Span("error:", Color.RED)) if color else "error:"
    summary = harmless(error.summary())
    is_long = len(error.advice.commands) > MAX_COMMANDS_IN_LINE
    remedy = harmless(error.advice.text("\n  " if is_long else " "))
    if len(summary) > MAX_TEXT:  # a summary may quote a command line or another program's output
        summary = f"{summary[:MAX_TEXT]}..."
    return f"keel: {label} {summary}\nkeel: hint: {remedy}"


def error_document(error: KeelError) -> dict[str, Any]:
    document = {
        "code": error.code,
        "summary": error.summary(),
        "remedy": error.remedy(),
        "next": documents(error.advice.commands),
    }
    if isinstance(error, Refused):
        document["rule"] = error.rule
    if isinstance(error, PeerError):
        document |= {"member": error.member, "rule": error.reason}
    return document


def harmless(text: str) -> str:
    """Escape control characters, so that text from outside cannot control the terminal."""
    return "".join(
        char if char == "\n" or char.isprintable() else ascii(char)[1:-1] for char in text
    )


def json_text(document: object) -> str:
    """Return JSON that has only printable ASCII, for the same reason as in `harmless`."""
    return json.dumps(document, indent=2, ensure_ascii=True).replace("\x7f", "\\u007f")


def table(headers: Sequence[str], rows: Iterable[Iterable[object] | Mapping[str, object]]) -> str:
    """Return aligned columns. An empty cell shows <none>, so that awk still finds each column.

    A row that is a mapping must have its values in the order of the headers. The table is meant
    for standard output. If that is a terminal, the table is made to fit.
    """
    values = [row.values() if isinstance(row, Mapping) else row for row in rows]
    body = [["<none>" if cell in (None, "") else str(cell) for cell in row] for row in values]
    columns = list(zip(headers, *body, strict=True))
    room = wrapping.columns_of(sys.stdout)
    return _aligned(columns, _widths(columns)) if room is None else _fitted(columns, room)


def _widths(columns: Sequence[Column]) -> list[int]:
    return [max(map(len, column)) for column in columns]


def _fitted(columns: Sequence[Column], room: int) -> str:
    """Narrow the columns that have sentences. If the table is still too wide, its last columns go
    into a second table, which repeats the first column."""
    for count in range(len(columns), 0, -1):
        widths, fits = _narrowed(columns[:count], room)
        if fits or count <= 2:
            break
    text = _aligned(columns[:count], widths)
    rest = columns[count:]
    return f"{text}\n\n{_fitted([columns[0], *rest], room)}" if rest else text


def _narrowed(columns: Sequence[Column], room: int) -> tuple[list[int], bool]:
    """Return the widths of the columns, and whether the table then fits."""
    widths = _widths(columns)
    excess = sum(widths) + len(GAP) * (len(widths) - 1) - room
    for number in reversed(range(len(widths))):
        if excess > 0 and any(" " in cell for cell in columns[number][1:]):
            cut = min(excess, max(0, widths[number] - MIN_SENTENCE_COLUMNS))
            widths[number] -= cut
            excess -= cut
    return widths, excess <= 0


def _aligned(columns: Sequence[Column], widths: Sequence[int]) -> str:
    """A cell that is wider than its column continues on the next lines."""
    lines = []
    for row in zip(*columns, strict=True):
        cells = (
            [cell] if len(cell) <= width else wrapping.wrap(cell, width)
            for cell, width in zip(row, widths, strict=True)
        )
        for parts in zip_longest(*cells, fillvalue=""):
            lines.append(GAP.join(map(str.ljust, parts, widths)).rstrip())
    return "\n".join(lines)


def plan_text(plan: Plan) -> str:
    """Return the output of a dry run. To show a plan in a real run, use `plan_list`."""
    if plan.steps:
        return f"{DRY_RUN} This command would:\n{plan_list(plan)}"
    if plan.waiting:
        return f"{DRY_RUN} There is nothing to do yet.\n{plan_list(plan)}"
    return f"{DRY_RUN} There is nothing to do."


def plan_list(plan: Plan) -> str:
    """Return the steps as an indented list, followed by the work that must wait."""
    lines = [f"  - {step.text}" for step in plan.steps]
    if plan.waiting:
        lines.append("Pending:")
        lines += [f"  - {wait.text}" for wait in plan.waiting]
    return "\n".join(lines)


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
    """Return a dry run's report. If the real run would be refused, the report shows the error."""
    if refusal is None:
        return report(schema, text, **fields, refused=None)
    notes = [line.removeprefix("keel: ") for line in error_text(refusal).splitlines()]
    refused = error_document(refusal)
    return report(schema, text, **fields, refused=refused, notes=notes, exit=refusal.exit)
