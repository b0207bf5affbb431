"""Tells the signer which programs keel restarts for a new root, and which it cannot restart."""

from collections import defaultdict
from collections.abc import Iterator
from enum import Enum, auto

from keel.mesh.etcd.credentials import turns
from keel.mesh.etcd.credentials.turns import CommandsAnswer
from keel.mesh.etcd.credentials.validity import ASK_SECONDS
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.etcdpki import ledger
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import Member, list_names
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.outcome import Plan


class _Kind(Enum):
    WITH_COMMAND = auto()
    WITHOUT_COMMAND = auto()
    EXPORTED = auto()
    UNKNOWN = auto()


_STEPS = {
    _Kind.WITH_COMMAND: "run the --run command of {name} on {members}, one member at a time",
    _Kind.WITHOUT_COMMAND: "leave it to you to restart {name} on {members}, for lack of --run",
    _Kind.EXPORTED: "wait for you to replace the files of {name}, which {members} exported",
    _Kind.UNKNOWN: "renew {name} on {members}, whose --run command is not known here",
}


def plan(host: Host, node: Node) -> Plan:
    """Return a step for each program. A mesh without programs needs no request."""
    return Plan.of(
        *(
            (True, "program", name, _STEPS[kind].format(name=name, members=list_names(members)))
            for (name, kind), members in _survey(host, node, PROBE_SECONDS).items()
        )
    )


def warnings(host: Host, node: Node) -> Iterator[str]:
    """Name the installed programs that would keep their old files."""
    for (name, kind), members in _survey(host, node, ASK_SECONDS).items():
        if kind is _Kind.WITHOUT_COMMAND:
            yield (
                f"warning: {name} on {list_names(members)} has no --run command. If it reads its"
                " files only at its start, etcd will refuse it until you restart it"
            )


def running(host: Host, node: Node) -> str | None:
    """Describe the command that has its turn now, or that has failed."""
    answers = turns.ask(host, node, _programs(host, node)).items()
    failed = (f"{one.failed[0]} has failed on {at.display}" for at, one in answers if one.failed)
    runs = (f"{one.running} has its turn on {at.display}" for at, one in answers if one.running)
    return next((f"the command of {text}" for text in (*failed, *runs)), None)


def _programs(host: Host, node: Node) -> dict[Member, set[str]]:
    found: dict[Member, set[str]] = defaultdict(set)
    for line in ledger.valid_credentials(files.load_ledger(host), host.clock.now()):
        if line.name and (member := node.view.by_key(line.ed25519)):
            found[member].add(line.name)
    return found


def _survey(host: Host, node: Node, seconds: float) -> dict[tuple[str, _Kind], list[Member]]:
    programs = _programs(host, node)
    answers = turns.ask(host, node, programs, timeout_seconds=seconds)
    found = defaultdict(list)
    for member, names in programs.items():
        for name in names:
            found[name, _kind(name, answers.get(member))].append(member)
    return dict(sorted(found.items(), key=lambda item: (item[0][1].value, item[0][0])))


def _kind(name: str, answer: CommandsAnswer | None) -> _Kind:
    if answer is None:
        return _Kind.UNKNOWN
    if name in answer.with_command:
        return _Kind.WITH_COMMAND
    return _Kind.WITHOUT_COMMAND if name in answer.without_command else _Kind.EXPORTED
