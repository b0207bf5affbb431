"""The text of `keel mesh status`: the verdict, the table of members, and the warnings.

The lines fit in 80 columns, or in a narrower terminal. Only a command or a path that is longer than
a line may be wider, and the details of --long in a file or a pipe.
"""

import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations

from keel.cli import render, status_details
from keel.cli.command_types import Color, Line, Span
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding import stories
from keel.mesh.monitoring.deciding.status_document import Status
from keel.mesh.monitoring.deciding.verdict import (
    ClusterState,
    EtcdState,
    Health,
    MemberState,
    OverviewRow,
    Verdict,
    etcd_text,
    health_text,
    members_text,
)
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.reach.tolerance import LinkKind
from keel.text import hint_steps, wrapping

COLUMNS = 80
HEADERS = ("NAME", "STATE", "PATH", "RTT", "ETCD", "ROLE")
SERVICE_HEADERS = ("SERVICE", "HEALTHY", "PORT", "ON")
GAP = "  "
EMPTY = "-"

_HEALTH_COLORS = {Health.OK: Color.GREEN, Health.WARNING: Color.YELLOW, Health.CRITICAL: Color.RED}
_CLUSTER_COLORS = {
    ClusterState.SERVING: Color.GREEN,
    ClusterState.ALARM: Color.RED,
    ClusterState.NO_LEADER: Color.RED,
}
_SEVERITY_COLORS = {Severity.WARNING: Color.YELLOW, Severity.CRITICAL: Color.RED}
_STATE_COLORS = {
    MemberState.UP: Color.GREEN,
    MemberState.SUSPECT: Color.YELLOW,
    MemberState.DOWN: Color.RED,
    MemberState.BLOCKED: Color.YELLOW,
    MemberState.REMOVED: Color.RED,
}
_ETCD_CELLS = {
    EtcdState.NONE: Span(EMPTY),
    EtcdState.STARTING: Span("starting", Color.YELLOW),
    EtcdState.SERVING: Span("serving", Color.GREEN),
    EtcdState.NOT_SERVING: Span("not serving", Color.RED),
    EtcdState.UNKNOWN: Span("unknown", Color.YELLOW),
}


def status_lines(found: Status, *, long: bool = False) -> list[Line]:
    verdict = found.verdict
    # A removed node cannot see the members, so its table would show them all as down.
    paragraphs = (
        [] if verdict.removed else [_table(found.overview), _services(found), _plain(_notes(found))]
    )
    if long:
        paragraphs += [_plain(text.split("\n")) for text in status_details.paragraphs(found)]
    paragraphs += [
        list(_problem_lines(found, long=long)),
        list(_note_lines("advice", found.advice, long=long)),
    ]
    lines = _headline(verdict)
    for paragraph in filter(None, paragraphs):
        lines += [(), *paragraph]
    return lines


def _headline(verdict: Verdict) -> list[Line]:
    etcd = Span(etcd_text(verdict), None if verdict.removed else _CLUSTER_COLORS.get(verdict.etcd))
    first = (etcd, Span(" "), Span(health_text(verdict), _HEALTH_COLORS[verdict.tone]))
    if not (members := members_text(verdict)):
        return [first]
    whole = (*first, Span(f" {members}"))
    return (
        [whole] if sum(len(span.text) for span in whole) <= COLUMNS else [first, (Span(members),)]
    )


def _plain(texts: Iterable[str]) -> list[Line]:
    return [(Span(text),) for text in texts]


def _table(members: Sequence[OverviewRow]) -> list[Line]:
    """Return the table. Names are never shortened, because commands need them.

    If the table is too wide, it first leaves out the names of relays. Then a name that is still too
    long gets a line of its own, as in the output of df(1).
    """
    header = [Span(text) for text in HEADERS]
    rows = [header, *(_cells(member, names_relay=True) for member in members)]
    if sum(_widths(rows)) + len(GAP) * (len(HEADERS) - 1) > _columns():
        rows = [header, *(_cells(member, names_relay=False) for member in members)]
    _, *widths = _widths(rows)
    room = _columns() - sum(widths) - len(GAP) * len(widths)
    if room < len(HEADERS[0]):  # The terminal is too narrow for any name beside the other columns.
        texts = ([cell.text for cell in row] for row in rows[1:])
        return _plain(render.table(HEADERS, texts).split("\n"))
    name_width = max(len(name.text) for name, *_ in rows if len(name.text) <= room)
    lines: list[Line] = []
    for name, *cells in rows:
        if len(name.text) > name_width:
            lines += [(name,), _aligned([Span(""), *cells], [name_width, *widths])]
        else:
            lines.append(_aligned([name, *cells], [name_width, *widths]))
    return lines


def _services(found: Status) -> list[Line]:
    rows = [
        (
            service.name,
            "unknown" if service.healthy is None else f"{service.healthy} of {service.declared}",
            ",".join(sorted({str(one.port) for one in service.instances})),
            ", ".join(one.member for one in service.instances if one.healthy) or EMPTY,
        )
        for service in found.services
    ]
    return _plain(render.table(SERVICE_HEADERS, rows).split("\n")) if rows else []


def _widths(rows: Sequence[Sequence[Span]]) -> list[int]:
    return [max(len(cell.text) for cell in column) for column in zip(*rows, strict=True)]


def _aligned(cells: Sequence[Span], widths: Sequence[int]) -> Line:
    spans = []
    for cell, width in zip(cells, widths, strict=True):
        spans += [cell, Span(" " * (width - len(cell.text)) + GAP)]
    return tuple(spans[:-1])


def _cells(member: OverviewRow, *, names_relay: bool) -> list[Span]:
    roles = ("leader" if member.leader else member.etcd_role, "signer" if member.signer else None)
    return [
        Span(member.name),
        Span(
            member.state_text, Color.YELLOW if member.unreachable else _STATE_COLORS[member.state]
        ),
        Span(_path(member, names_relay=names_relay)),
        Span(_round_trip(member.round_trip_seconds)),
        _ETCD_CELLS[member.etcd],
        Span(", ".join(filter(None, roles)) or EMPTY),
    ]


def _path(member: OverviewRow, *, names_relay: bool) -> str:
    if member.relay and names_relay:
        return f"via {member.relay}"
    return member.path or "this node"


def _round_trip(seconds: float | None) -> str:
    if seconds is None:
        return EMPTY
    return "<1 ms" if seconds < 0.001 else f"{seconds * 1000:.0f} ms"


def _notes(found: Status) -> Iterator[str]:
    """Return what the operator should know although it is neither a problem nor advice."""
    if len(found.overview) == 1:
        yield "Run `keel mesh invite` to add a member."
    yield from _path_notes(found)
    etcd = found.etcd
    for copy in etcd.data_copies:
        yield from _wrap(f"{copy.text}.")
    if found.rotation is not None:
        yield from _wrap(status_details.rotation_text(found.rotation))
        if etcd.signer is not None:  # Otherwise the warning signer-lost has the next step.
            yield from _hint(status_details.rotation_hint(etcd.signer))


def _path_notes(found: Status) -> Iterator[str]:
    """Describe the relayed and the unreported paths between the other members that are up."""
    up = [row.name for row in found.overview if row.state is MemberState.UP and not row.is_self]
    pairs = set(combinations(up, 2))
    peers: dict[tuple[str, str], list[str]] = {}  # by member and relay
    unreported: set[str] = set()
    for row in found.paths:
        name, peer = row.between
        if row.between not in pairs:
            continue
        if row.path is LinkKind.UNKNOWN:
            unreported.update(row.between)
        elif row.relay:
            peers.setdefault((name, row.relay), []).append(peer)
    for (name, relay), names in peers.items():
        yield from _wrap(f"{name} reaches {join_names(names)} through {relay}.")
    if unreported:
        yield from _wrap(
            f"{join_names(unreported)} did not report their paths. keel assumes that they reach"
            " each other."
        )


def _problem_lines(found: Status, *, long: bool) -> Iterator[Line]:
    for story in stories.critical_first(found.warnings):
        is_critical = any(each.severity is Severity.CRITICAL for each in story.consequences)
        for cause in story.causes:
            severity = Severity.CRITICAL if is_critical else cause.severity
            yield from _labeled(
                severity, f"{cause.text} ({cause.code})", _SEVERITY_COLORS[severity]
            )
        if story.consequences:
            yield (Span("  consequences:"),)
        for each in story.consequences:
            yield from _plain(_wrap(f"{each.text} ({each.code})", first="  - ", indent="    "))
        yield from _plain(_hint(story.remedy if long else story.hint))
    for note in found.problems_elsewhere:
        yield from _note_lines("problem", [note], _SEVERITY_COLORS[note.severity], long=long)


def _note_lines(
    label: str, notes: Iterable[Problem], color: Color | None = None, *, long: bool
) -> Iterator[Line]:
    for note in notes:
        yield from _labeled(label, note.text, color)
        yield from _plain(_hint(note.remedy if long else note.hint))


def _labeled(label: str, text: str, color: Color | None) -> Iterator[Line]:
    first, *rest = _wrap(f"{label}: {text}")
    yield Span(f"{label}:", color), Span(first.removeprefix(f"{label}:"))
    yield from _plain(rest)


def _hint(remedy: str) -> list[str]:
    return hint_steps.lines(render.harmless(remedy), _columns(), label="  hint:")


def _wrap(text: str, *, first: str = "", indent: str = "  ") -> list[str]:
    return wrapping.wrap(render.harmless(text), _columns(), first=first, indent=indent)


def _columns() -> int:
    return min(wrapping.columns_of(sys.stdout) or COLUMNS, COLUMNS)
