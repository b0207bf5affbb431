"""`keel mesh log`: events from the roster's records, and typed commands from the members' journals.

Commands go to the journal because it limits its own size and outlives a mesh that was left.
"""

import contextlib
import json
from datetime import UTC, datetime

from msgspec import Struct

from keel.errors import Exit, KeelError
from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.members import View, name_of
from keel.mesh.membership.records import TYPED, Admission, Removal, SigningRecord, Vote
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.validation import VerifiedRecord
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.record_types import fields_of

TAG = "keel-command"
MAX_ENTRIES = 100
MAX_ENTRY_BYTES = 150  # so that all entries fit into one answer on the channel
OUTCOMES = {
    Exit.DONE: "done",
    Exit.INCOMPLETE: "not finished",
    Exit.HERE_ONLY: "on this node alone",
}


class TypedCommand(Struct, frozen=True, kw_only=True):
    """`text`: its outcome."""

    time: datetime
    user: str
    command: str
    text: str


class TypedAnswer(Struct, frozen=True, kw_only=True):
    commands: tuple[TypedCommand, ...]


def log_command(host: Host, command: str, user: str, status: Exit) -> None:
    """Log a finished command. A failure to log must not make it fail."""
    text = f"{user}: {command}: {OUTCOMES.get(status, f'exit status {status}')}"
    with contextlib.suppress(KeelError):
        host.proc.run(("logger", "-t", TAG, "--", text))


def read(host: Host) -> tuple[TypedCommand, ...]:
    """This node's latest commands, oldest first; none where there is no journal."""
    argv = ("journalctl", "-q", "-t", TAG, "-n", str(MAX_ENTRIES), "-o", "json")
    commands = []
    for line in host.proc.run(argv, check=False).stdout.splitlines():
        entry = json.loads(line)
        message = str(entry.get("MESSAGE"))
        parts = message.split(": ", 2)
        # anybody may write to the journal
        is_sane = message.isprintable() and len(message.encode()) <= MAX_ENTRY_BYTES
        if is_sane and len(parts) == 3:
            when = datetime.fromtimestamp(int(entry["__REALTIME_TIMESTAMP"]) / 10**6, UTC)
            user, command, text = parts
            commands.append(TypedCommand(time=when, user=user, command=command, text=text))
    return tuple(commands)


class Event(TypedCommand, frozen=True, kw_only=True):
    """`node` is where `user` typed `command`, as far as that is known."""

    node: str


def gather(host: Host, node: Node) -> tuple[tuple[Event, ...], tuple[str, ...]]:
    """Every member's latest commands, and the names of those that are silent or too old to ask."""
    host.console.waiting("asking the members what was typed there")
    asked = [member for member in others(node) if member.speaks(TYPED)]
    answers = rpc.poll(host, node, asked, Ask(), TYPED, TypedAnswer)
    logs = {node.name: read(host)}
    logs |= {member.display: answer.commands for member, answer in answers.items()}
    typed = (
        Event(node=name, **fields_of(command)) for name, log in logs.items() for command in log
    )
    return tuple(typed), tuple(sorted({member.display for member in others(node)} - logs.keys()))


def events(roster: Roster, view: View) -> tuple[Event, ...]:
    """The roster's events, oldest first by their authors' clocks."""
    genesis = roster.founding.genesis
    command, text = "keel mesh create", f"the mesh began with {genesis.name}"
    first = Event(time=genesis.time, node=genesis.name, user="", command=command, text=text)
    later = [_event(roster, view, entry) for entry in roster.entries.values()]
    return tuple(sorted((first, *filter(None, later)), key=lambda event: event.time))


def _event(roster: Roster, view: View, entry: VerifiedRecord) -> Event | None:
    match entry.body:
        case Admission(time=time, admitted_by=by) as admission:
            command, text = "keel mesh invite", f"{admission.name} joined"
        case Removal(time=time, subject=subject, removed_by=by):
            name = name_of(roster, subject)
            command, text = f"keel mesh remove {name}", f"{name} was removed"
            if subject == by:
                command, text = "keel mesh leave", f"{name} left"
            if entry.record not in view.removed.get(subject, ()):
                text = f"{name} stayed: {name_of(roster, by)} had no right to remove it"
        case Vote(time=time, subject=subject, voter=by):
            name = name_of(roster, subject)
            command, text = f"keel mesh remove {name}", f"a vote to remove {name}"
        case SigningRecord(time=time, ed25519=by, signs=signs, roots=roots):
            command, text = "", f"etcd's root g{signs} signs, on {name_of(roster, by)}"
            if len(roots) > 1:
                text += "; another root is trusted as well"
        case _:
            return None
    return Event(time=time, node=name_of(roster, by), user="", command=command, text=text)
