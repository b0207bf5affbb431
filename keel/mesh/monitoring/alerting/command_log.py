"""Collects the entries of `keel mesh log`: the roster's events, the commands, and the alerts.

Commands are logged to the journal, because the journal limits its own size and remains after the
node has left the mesh.
"""

import contextlib
import json
from collections.abc import Collection
from datetime import UTC, datetime
from functools import partial

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership import succession
from keel.mesh.membership.members import Member, View, name_of
from keel.mesh.membership.records import (
    ALERT_LOG,
    TYPED,
    Admission,
    KeyRemoval,
    RecoveryKey,
    Removal,
    SigningRecord,
    Vote,
)
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.validation import VerifiedRecord
from keel.mesh.monitoring.alerting import alert_records, notices
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import Exit, KeelError, StateCorrupt
from keel.values.record_types import fields_of
from keel.values.types import SigningKey

TAG = "keel-command"
MAX_ENTRIES = 100
MAX_ENTRY_BYTES = 150  # All entries must fit into one response on the channel.
OUTCOMES = {
    Exit.DONE: "done",
    Exit.INCOMPLETE: "not finished",
    Exit.HERE_ONLY: "only on this node",
}


class TypedCommand(Struct, frozen=True, kw_only=True):
    """A command that a user ran. `text` is the outcome."""

    time: datetime
    user: str
    command: str
    text: str


class TypedAnswer(Struct, frozen=True, kw_only=True):
    commands: tuple[TypedCommand, ...]


class AlertLog(Struct, frozen=True, kw_only=True):
    events: tuple[alert_records.PastEvent, ...]


def alert_log(host: Host) -> AlertLog:
    return AlertLog(events=load_alerts(host).history)


def log_command(host: Host, command: str, user: str, status: Exit, *, failed: bool) -> None:
    """Log a finished command. A failure to log must not make the command fail."""
    outcome = "failed" if failed else OUTCOMES.get(status, f"exit status {status}")
    text = f"{user}: {command}: {outcome}"
    with contextlib.suppress(KeelError):
        host.proc.run(("logger", "-t", TAG, "--", text))


def read(host: Host) -> tuple[TypedCommand, ...]:
    """Return this node's latest commands, oldest first. Without a journal there are none."""
    of_root = "_UID=0"  # Any user can log with the tag, but journald itself sets this field.
    argv = ("journalctl", "-q", "-t", TAG, "-n", str(MAX_ENTRIES), "-o", "json", of_root)
    commands = []
    for line in host.proc.run(argv, check=False).stdout.splitlines():
        entry = json.loads(line)
        message = str(entry.get("MESSAGE"))
        parts = message.split(": ", 2)
        is_valid = message.isprintable() and len(message.encode()) <= MAX_ENTRY_BYTES
        if is_valid and len(parts) == 3:
            when = datetime.fromtimestamp(int(entry["__REALTIME_TIMESTAMP"]) / 10**6, UTC)
            user, command, text = parts
            commands.append(TypedCommand(time=when, user=user, command=command, text=text))
    return tuple(commands)


class Event(TypedCommand, frozen=True, kw_only=True):
    """An entry of the log. `user` ran `command` on `node`; an unknown field is empty."""

    node: str
    alert: alert_records.PastEvent | None = None
    sentence: str = ""
    """Replaces `text` for people, who see neither `node` nor `command` of a roster's event.

    A record does not say which command wrote it, so its `command` is only the usual one.
    """


def gather(
    host: Host, node: Node, *, absent: Collection[Member]
) -> tuple[tuple[Event, ...], tuple[str, ...]]:
    """Return the latest commands of all members, and the names of the members that sent none.
    The `absent` members are not asked."""
    host.console.waiting("Fetching the command logs of the other members")
    asked = [member for member in others(node) if member not in absent]
    answers = rpc.poll(host, node, asked, Ask(), TYPED, TypedAnswer)
    logs = {node.name: read(host)}
    logs |= {member.display: answer.commands for member, answer in answers.items()}
    typed = (
        Event(node=name, **fields_of(command)) for name, log in logs.items() for command in log
    )
    missing = {member.display for member in others(node)} - logs.keys()
    return tuple(typed), tuple(sorted(missing))


def gather_alerts(
    host: Host, node: Node, *, silent: Collection[str]
) -> tuple[tuple[Event, ...], tuple[str, ...]]:
    """Like `gather`, for alerts. The `silent` members are not asked, to save a second timeout."""
    asked = [m for m in others(node) if m.display not in silent]
    answers = rpc.poll(host, node, asked, Ask(), ALERT_LOG, AlertLog)
    logs = {member.display: answer for member, answer in answers.items()}
    with contextlib.suppress(StateCorrupt):  # This node is then among those that sent nothing.
        logs[node.name] = alert_log(host)
    alerts = (_of_alert(name, past) for name, log in logs.items() for past in log.events)
    missing = {node.name, *(member.display for member in others(node))} - logs.keys()
    return tuple(alerts), tuple(sorted(missing))


def _of_alert(node: str, past: alert_records.PastEvent) -> Event:
    if past.event is alert_records.Event.CLOSED:
        text = f"alert {notices.RESOLVED}: {past.text} ({past.code})"
    else:
        since = codec.time_text(past.since)
        text = f"alert raised: {past.text} ({past.code}, {past.severity} since {since})"
    line = " ".join(text.split())
    return Event(time=past.time, node=node, user="", command="", text=line, alert=past)


def events(roster: Roster, view: View) -> tuple[Event, ...]:
    """Return the roster's events, sorted by the times that their authors recorded."""
    genesis = roster.founding.genesis
    command = "keel mesh create"
    text = f"{_in_text(roster, view, genesis.ed25519)} created the mesh"
    first = Event(time=genesis.time, node=genesis.name, user="", command=command, text=text)
    later = [_event(roster, view, entry) for entry in roster.entries.values()]
    return tuple(sorted((first, *filter(None, later)), key=lambda event: event.time))


def _event(roster: Roster, view: View, entry: VerifiedRecord) -> Event | None:
    shown = partial(_in_text, roster, view)
    sentence = ""
    match entry.body:
        case Admission(time=time, admitted_by=by) as admission:
            command = "keel mesh invite"
            text = f"{shown(admission.ed25519)} joined"
            sentence = f"{text}, invited by {shown(by)}"
        case Removal(time=time, subject=subject, removed_by=by):
            name = shown(subject)
            command = (
                "keel mesh leave"
                if subject == by
                else f"keel mesh remove {name_of(roster, subject)}"
            )
            text = f"{name} left" if subject == by else f"{name} was removed"
            if entry.record not in view.removed.get(subject, ()):
                text = f"no effect: {shown(by)} was not allowed to remove {name}"
            elif subject != by:
                sentence = f"{text} by {shown(by)}"
        case KeyRemoval(time=time, subject=subject, ed25519=by):
            command = ""
            name = shown(subject)
            text = f"{name} was removed with the recovery key"
            if entry.record not in view.removed.get(subject, ()):
                text = f"no effect: {shown(by)} used an unknown key to remove {name}"
            else:
                sentence = f"{text}, on {shown(by)}"
        case RecoveryKey(time=time, ed25519=by) as key:
            command = "keel mesh recovery-key"
            which = "the current recovery key" if key == view.recovery_key else "a recovery key"
            text = f"{shown(by)} created {which}"
        case Vote(time=time, subject=subject, voter=by):
            name = shown(subject)
            command = f"keel mesh remove {name_of(roster, subject)}"
            text = f"{shown(by)} voted to remove {name}"
        case SigningRecord(time=time, ed25519=by, signs=signs, roots=roots) as record:
            command = ""
            text = f"{shown(by)} signs etcd's certificates with root g{signs}"
            if len(roots) > 1:
                text += "; a second root is also trusted"
            sentence = f"{shown(by)} {_rotation_step(roster, record) or _signing(record)}"
        case _:
            return None
    node = name_of(roster, by)
    return Event(time=time, node=node, user="", command=command, text=text, sentence=sentence)


def _signing(record: SigningRecord) -> str:
    text = "signs etcd's certificates"
    if record.signs > 1:
        text += f" with root certificate number {record.signs}"
    if len(record.roots) > 1:
        text += "; a second root certificate is also trusted"
    return text


def _rotation_step(roster: Roster, record: SigningRecord) -> str | None:
    """Say how the record begins or ends a rotation. The roster keeps only the latest records."""
    earlier = (one for one in roster.bodies(SigningRecord) if one.epoch < record.epoch)
    previous = max(earlier, key=lambda one: one.epoch, default=None)
    if len(record.roots) > 1:
        is_new = record.roots[0] not in previous.roots if previous else record.signs == 1
        return "began a rotation of etcd's root certificate" if is_new else None
    if previous is None or len(previous.roots) == 1 or record.roots[0] not in previous.roots:
        return None
    dropped = "old" if record.roots[0] == previous.roots[0] else "new"
    return f"ended the rotation, and dropped the {dropped} root certificate"


def _in_text(roster: Roster, view: View, key: SigningKey) -> str:
    """Tell a machine from its successor. The fields that programs read keep the plain name."""
    line = succession.of(view, key)
    return line.exact_name if line.successors else name_of(roster, key)
