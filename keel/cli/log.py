"""`keel mesh log`."""

from collections import defaultdict
from contextlib import suppress
from datetime import datetime, time, timedelta

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, argument, reads, report
from keel.cli.invite import parse_life
from keel.errors import UsageError
from keel.mesh.monitoring.alerting import command_log, history, timeline
from keel.mesh.monitoring.alerting.command_log import Event
from keel.mesh.monitoring.alerting.timeline import Line
from keel.mesh.node import store
from keel.ports import Host
from keel.record_types import fields_of

DAYS_AGO = {"today": 0, "yesterday": 1}
JOURNAL_HINT = (
    "hint: run `journalctl -u 'keel-*' --since yesterday` to see keel's automatic actions"
)


@reads(
    "keel mesh log --since yesterday",
    argument("--since", "TIME", "show only the events that were not over before TIME"),
)
def log(host: Host, *, since: str | None = None) -> Report:
    """Show the history of the mesh, with one line for each event.

    The history lists outages with their effect on etcd, other problems that raised an alert, and
    etcd's elections. It also lists who invited and removed which member, changes of etcd's root
    certificate and signer, and the keel commands that operators ran. Each member reports its own
    commands and observations, so those of an offline member are missing.

    The times are in this node's time zone. The members look once a minute, so the time of an outage
    or an election can be late by that much. TIME is `today`, `yesterday`, a span such as 12h or 2d,
    or a local time such as 22:00 or "2026-03-01 22:00".
    """
    start = None if since is None else _parse_since(since, host.clock.now())
    node = store.require(host)
    commands, missing = command_log.gather(host, node)
    alerts, without_alerts = command_log.gather_alerts(host, node, silent=missing)
    by_member = defaultdict(list)
    for event in alerts:
        if event.alert:
            by_member[event.node].append(event.alert)
    histories = history.gather(host, node, by_member, silent=without_alerts)
    actions = (*command_log.events(node.roster, node.view), *commands)
    events = [one for one in (*actions, *alerts) if start is None or one.time >= start]
    lines = [
        line
        for line in sorted(
            (*map(_line_of, actions), *timeline.lines(histories)), key=lambda line: line.begin
        )
        if start is None or line.end is None or line.end >= start
    ]
    return report(
        "keel.log/1",
        render.table(("BEGIN", "END", "EVENT"), map(_row, lines)) if lines else "No events.",
        events=[_fields(event) for event in sorted(events, key=lambda event: event.time)],
        timeline=[fields_of(line) for line in lines],
        notes=(
            *(f"could not fetch the commands that were run on {name}" for name in missing),
            *(f"could not fetch the alerts of {name}" for name in without_alerts),
            JOURNAL_HINT,
        ),
    )


def _parse_since(text: str, now: datetime) -> datetime:
    """A time without a date is the last such time, so in the morning 22:00 is last night."""
    today = now.astimezone().date()
    if text in DAYS_AGO:
        return datetime.combine(today - timedelta(days=DAYS_AGO[text]), time()).astimezone()
    with suppress(UsageError, OverflowError):
        return now - parse_life(text)
    with suppress(ValueError, OverflowError):
        return datetime.fromisoformat(text).astimezone()
    with suppress(ValueError):
        days = (today, today - timedelta(days=1))
        times = (datetime.combine(day, time.fromisoformat(text)).astimezone() for day in days)
        if ":" in text:
            return max(one for one in times if one <= now)
    raise UsageError(
        "--since needs today, yesterday, a span such as 12h, or a time such as 22:00 or"
        " '2026-03-01 22:00'"
    )


def _fields(event: Event) -> dict[str, object]:
    return fields_of(event) | {"time": codec.time_text(event.time), "user": event.user or None}


def _line_of(event: Event) -> Line:
    if event.user:
        text = f"{event.user} ran `{event.command}` on {event.node}: {event.text}"
    else:
        text = event.text + (f" (`{event.command}` on {event.node})" if event.command else "")
    return Line(begin=event.time, end=event.time, text=text)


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
