"""Lets the members run their programs' commands one at a time.

A command usually restarts its program. A program that runs on several members would be down if
they all did that at once. keel.mesh.etcd.credentials.run_commands runs the commands.

Invariants:
* A member saves its request before it asks, and starts only if no answer objects. So of two members
  that ask at the same time, at most one starts. The member with the lower key keeps its request.
* Members take turns even for different programs, because one program may have several names.
* A turn lasts SETTLE_SECONDS beyond its command, because a restart may end before the program
  serves.
* (T1) A command that has failed on one member holds that program back on the others, because it may
  fail there too. The hold lasts for as long as that member responds and reports the failure.
* (T2) A command that was started and has not succeeded counts as failed, unless its first run is
  under way. The program's note records the start, so a boot does not end the hold.
* (T3) A failure does not hold back a member on which the command has failed too, or on which the
  operator tries it. It holds back no other program.
* Every other objection ends by itself, so a dead member delays the others for a bounded time.
* The turn is stored in /run, and so ends with a boot, like the command's unit.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.etcd.credentials import programs
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import COMMANDS
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.outcome import Waiting
from keel.values.record_types import StateRecord, replace
from keel.values.types import NodeName, SigningKey

COMMAND_SECONDS = 300.0
"""By default systemd gives a unit 90 s to stop, as long again after SIGKILL, and 90 s to start."""
SETTLE_SECONDS = 15.0
SILENCE_SECONDS = 60.0  # A member that has not answered for this long is passed over.
REQUEST_SECONDS = 60.0  # A request that no pass renews expires.


class Stage(StrEnum):
    IDLE = "idle"
    WAITING = "waiting"
    ASKING = "asking"
    RUNNING = "running"


class Failure(StateRecord, frozen=True, kw_only=True):
    last: float
    why: str


class CommandTurn(Struct, frozen=True, kw_only=True):
    """The content of /run/keel/program-turn.json. All times are those of the monotonic clock."""

    stage: Stage = Stage.IDLE
    since: float = 0.0
    program: str = ""  # whose command was started last
    digest: str = ""  # of the files for which that command runs
    is_repeated: bool = False  # An earlier run of that command has not succeeded.
    busy_until: float = 0.0  # The other members wait until then, even if no pass ends the turn.
    silent_since: Mapping[SigningKey, float] = {}
    failures: Mapping[str, Failure] = {}  # by program

    def is_recent(self, now: float) -> bool:
        return now - self.since < REQUEST_SECONDS


class CommandsAnswer(Struct, frozen=True, kw_only=True):
    """The names of a member's installed programs. The commands themselves may be secret."""

    with_command: tuple[NodeName, ...] = ()
    without_command: tuple[NodeName, ...] = ()
    is_asking: bool = False
    running: NodeName | None = None
    failed: tuple[NodeName, ...] = ()


def load(host: Host) -> CommandTurn:
    return store.load_optional(host, CommandTurn, host.paths.program_turn) or CommandTurn()


def save(host: Host, turn: CommandTurn) -> None:
    """A failed write is an error, because the other members would not see the turn."""
    host.files.make_dir(host.paths.run)
    host.files.write(host.paths.program_turn, codec.dumps(turn))


def failures(host: Host) -> dict[str, str]:
    """Describe each command that has failed on this member, and has not succeeded since (T2)."""
    pending, turn = programs.pending_commands(host), load(host)
    in_first_run = not turn.is_repeated and host.clock.monotonic() < turn.busy_until
    found = {}
    for name, note in pending.items():
        if name in turn.failures:
            found[name] = turn.failures[name].why
        elif note.told == programs.STARTED and not (in_first_run and name == turn.program):
            found[name] = "has not succeeded"
    return found


def answer(host: Host) -> CommandsAnswer:
    """Handle the message `commands`."""
    turn, now = load(host), host.clock.monotonic()
    notes = files.load_credentials(host).items()
    installed = [NodeName(name) for name, note in notes if note.owner and not note.revoked]
    with_command = tuple(name for name in installed if programs.load_command(host, name))
    return CommandsAnswer(
        with_command=with_command,
        without_command=tuple(name for name in installed if name not in with_command),
        is_asking=turn.stage is Stage.ASKING and turn.is_recent(now),
        running=NodeName(turn.program) if now < turn.busy_until else None,
        failed=tuple(map(NodeName, failures(host))),
    )


def ask(
    host: Host, node: Node, members: Iterable[Member], *, timeout_seconds: float = PROBE_SECONDS
) -> dict[Member, CommandsAnswer]:
    """Return the answers of these members, which may include this node."""
    members = list(members)
    others = [one for one in members if one.key != node.key and one.self_record]
    answers = rpc.poll(
        host, node, others, Ask(), COMMANDS, CommandsAnswer, timeout_seconds=timeout_seconds
    )
    return answers | {one: answer(host) for one in members if one.key == node.key}


def failed_on(answers: Mapping[Member, CommandsAnswer], name: str) -> list[Member]:
    return [member for member, found in answers.items() if name in found.failed]


def request(host: Host, node: Node, due: Sequence[str]) -> str | Waiting:
    """Return the first of these programs whose command may start now. Needs the tend's lock."""
    before, now = load(host), host.clock.monotonic()
    # After a pause in the requests, a silent member may have returned unseen.
    has_paused = before.stage is Stage.IDLE and not before.is_recent(now)
    was_silent = {} if has_paused else before.silent_since
    turn = replace(before, stage=Stage.ASKING, since=now)
    save(host, turn)
    members = [member for member in store.others(node) if member.self_record]
    answers = ask(host, node, members)
    silent = {one.key: was_silent.get(one.key, now) for one in members if one not in answers}
    turn = replace(turn, silent_since=silent)
    name = next((one for one in due if not _is_held(host, answers, one)), None)
    if name is None:  # A hold may last for days, so the fast timer does not wait for its end.
        save(host, replace(turn, stage=Stage.IDLE))
        failed = list_names(failed_on(answers, due[0]))
        return _waiting(due[0], failed, "the command has failed there")
    objections = {member: why for member, found in answers.items() if (why := _objection(found))}
    objections |= {
        member: "that member does not respond, and is passed over after a minute"
        for member in members
        if member.key in silent and now - silent[member.key] < SILENCE_SECONDS
    }
    goes_first = all(
        one in answers and answers[one].is_asking and node.key < one.key for one in objections
    )
    save(host, turn if goes_first else replace(turn, stage=Stage.WAITING))
    for member, why in objections.items():
        return _waiting(name, member.display, why)
    return name


def _is_held(host: Host, answers: Mapping[Member, CommandsAnswer], name: str) -> bool:
    """Whether another member's failure holds the program back (T1, T3)."""
    is_tried = programs.pending_commands(host)[name].told == programs.REQUESTED
    return bool(failed_on(answers, name)) and not is_tried and name not in failures(host)


def _objection(found: CommandsAnswer) -> str | None:
    if found.running:
        return f"members take turns, and {found.running} has its turn there"
    return "members take turns, and that member has asked too" if found.is_asking else None


def _waiting(name: str, members: str, why: str) -> Waiting:
    return Waiting(what=f"the --run command of {name}", waiting_for=members, why=why)
