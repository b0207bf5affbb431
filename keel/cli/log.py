"""`keel mesh log`."""

import re
from argparse import ArgumentParser
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime

from keel.cli import render, times
from keel.cli.command_types import Report, argument, reads, report
from keel.formats import codec
from keel.mesh.membership.members import call_old
from keel.mesh.membership.records import KeyRemoval, Removal
from keel.mesh.monitoring.alerting import command_log, history, timeline
from keel.mesh.monitoring.alerting.command_log import Event
from keel.mesh.monitoring.alerting.timeline import Line
from keel.mesh.monitoring.observing import status
from keel.mesh.node import spec_file, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import UsageError
from keel.values.record_types import fields_of, replace

HINTS = (
    "hint: with -v, the log also shows who ran which command",
    "hint: `journalctl -u 'keel-*' --since yesterday` shows keel's own actions",
)
FORMER_MEMBERS = "outages and elections that only a former member has recorded are missing"


def _accept_negative_spans(parser: ArgumentParser) -> None:
    """Before Python 3.14, argparse takes the value in `--since -2h` for an option."""
    parser._negative_number_matcher = re.compile(r"-\.?\d")


@reads(
    "keel mesh log --since yesterday",
    argument("--since", "TIME", "show only the events that were not over before TIME"),
    _accept_negative_spans,
)
def log(host: Host, *, since: str | None = None) -> Report:
    """Show the history of the mesh, with one line for each event.

    The history lists outages with their effect on etcd, other problems that raised an alert, and
    etcd's elections. It also lists who invited and removed which member, when the cluster was
    formed, and changes of etcd's root certificate and signer. -v and --json add the keel commands
    that operators ran. Each member reports its own commands and observations, so those of an
    offline member are missing.

    The times are in this node's time zone. The members look once a minute, so the time of an outage
    or an election can be late by that much. TIME is written as for `journalctl --since`, such as
    9:30, `yesterday`, "2 days ago" or "2026-03-01 22:00". "yesterday 22:00" and 12h work too.
    """
    start = None if since is None else _parse_since(since, host.clock.now())
    node = store.require(host)
    absent = status.absent_members(host, spec_file.load(host), node)
    commands, missing = command_log.gather(host, node, absent=absent)
    alerts, without_alerts = command_log.gather_alerts(host, node, silent=missing)
    by_member = defaultdict(list)
    for event in alerts:
        if event.alert:
            by_member[event.node].append(event.alert)
    histories = history.gather(host, node, by_member, silent=without_alerts)
    changes = command_log.events(node.roster, node.view)
    events = [one for one in (*changes, *commands, *alerts) if start is None or one.time >= start]
    happened = _since(start, (*map(_change_line, changes), *timeline.lines(histories)))
    everything = _since(start, (*happened, *map(_command_line, commands)))
    result = report(
        "keel.log/1",
        _table(happened),
        events=[_fields(event) for event in sorted(events, key=lambda event: event.time)],
        timeline=[fields_of(line) for line in everything],
        notes=(
            *(f"could not fetch the commands that were run on {name}" for name in missing),
            *(f"could not fetch the alerts of {name}" for name in without_alerts),
            *([FORMER_MEMBERS] if _has_removal(node, start) else []),
            *HINTS,
        ),
    )
    return replace(result, verbose_text=_table(everything))


def _has_removal(node: Node, start: datetime | None) -> bool:
    """Whether a member has gone in the period, and has taken its records with it."""
    removals: list[Removal | KeyRemoval] = [
        *node.roster.bodies(Removal),
        *node.roster.bodies(KeyRemoval),
    ]
    return any(
        one.subject in node.view.removed and (start is None or one.time >= start)
        for one in removals
    )


def _since(start: datetime | None, lines: Iterable[Line]) -> list[Line]:
    shown = (line for line in lines if start is None or line.end is None or line.end >= start)
    return sorted(shown, key=lambda line: line.begin)


def _parse_since(text: str, now: datetime) -> datetime:
    try:
        return times.parse_time(text, now)
    except ValueError:
        raise UsageError(
            "--since needs a time such as 9:30, 'yesterday 22:00', '2 days ago' or"
            " '2026-03-01 22:00'"
        ) from None


def _fields(event: Event) -> dict[str, object]:
    fields = {name: value for name, value in fields_of(event).items() if name != "sentence"}
    return fields | {"time": codec.time_text(event.time), "user": event.user or None}


def _change_line(event: Event) -> Line:
    text = call_old(event.sentence or event.text)
    return Line(begin=event.time, end=event.time, text=text)


def _command_line(event: Event) -> Line:
    text = f"user {event.user} ran `{event.command}` on {event.node}: {event.text}"
    return Line(begin=event.time, end=event.time, text=text)


def _table(lines: Sequence[Line]) -> str:
    return render.table(("BEGIN", "END", "EVENT"), map(_row, lines)) if lines else "No events."


def _row(line: Line) -> tuple[str, str, str]:
    begin = _local(line.begin)
    if line.end is None or line.end == line.begin:
        end = "-" if line.end else "ongoing"
    else:
        local = _local(line.end)
        end = f"{local:%H:%M}" if local.date() == begin.date() else f"{local:%m-%d %H:%M}"
    return f"{begin:%Y-%m-%d %H:%M %Z}", end, line.text


def _local(when: datetime) -> datetime:
    """A member with a wrong clock may report a time at the very end of the calendar."""
    with suppress(OverflowError, ValueError):
        return when.astimezone()
    return when
