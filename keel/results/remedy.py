"""A remedy as data: commands, the machine for each, and what only a person can judge. Pure.

A remedy has one meaning: take, in order, every step whose conditions all hold. Alternatives are
steps with different conditions. People read `str(remedy)`, and programs read `documents`.

A *remedy* says what to do about an error or a problem. A *hint* is the line in which people read a
remedy or a next step. *Advice* is the severity of a finding about a mesh that works. The one
exception is `KeelError.advice`, a remedy whose name is public.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import StrEnum
from itertools import groupby

from msgspec import Struct, structs, to_builtins


class Case(StrEnum):
    """A fact that keel cannot observe. The values appear in JSON."""

    LOST = "lost"
    STOLEN = "stolen"
    UNERASED = "unerased"
    TRUSTED = "trusted"
    RUNNING = "running"
    MOVED = "moved"
    UNLISTED = "unlisted"
    UNKNOWN = "unknown"
    UNWANTED = "unwanted"
    INTERRUPTED = "interrupted"
    WANTED = "wanted"
    SIGNER = "signer"
    CLOCK_RIGHT = "clock-right"
    DATA_MISPLACED = "data-misplaced"
    DATA_DAMAGED = "data-damaged"
    DATA_LOST = "data-lost"
    MOST_DATA_LOST = "most-data-lost"
    NO_NEWER_DISK = "no-newer-disk"
    OLD_KEY = "old-key"
    KEYS_NEEDED = "keys-needed"


_CLAUSES = {
    Case.LOST: "{names} {is} permanently lost",
    Case.STOLEN: "{names} {is} stolen",
    Case.UNERASED: "{names} was not stolen, but you cannot erase its disk, as with a rented server",
    Case.TRUSTED: "{names} {is} running and in your hands",
    Case.RUNNING: "{names} {is} running",
    Case.MOVED: "{names} {has} a new address",
    Case.UNLISTED: "`keel mesh status --long` on {names} does not list this node's address",
    Case.UNKNOWN: "{names} {is} running but missing from this node's status",
    Case.UNWANTED: "{names} {is} not needed",
    Case.INTERRUPTED: "the replacement of {names} was interrupted",
    Case.WANTED: "{names} {is} still needed",
    Case.SIGNER: "the other members show {names} as the signer",
    Case.CLOCK_RIGHT: "this node's clock was right",
    Case.DATA_MISPLACED: "/var/lib/keel-etcd was moved or is not mounted",
    Case.DATA_DAMAGED: "the data is damaged (see etcd-down in docs/trouble.md)",
    Case.DATA_LOST: "the data of {names} is lost",
    Case.MOST_DATA_LOST: "the data of too many voters is lost, or was restored from a backup",
    Case.NO_NEWER_DISK: "there is no newer copy",
    Case.OLD_KEY: "{names} was restored from a backup or copied, and lacks its newest keys",
    Case.KEYS_NEEDED: "your programs need the lost keys",
}


class Place(StrEnum):
    """Machines without a name. No member's name has a space, so these values are never names."""

    HERE = "this node"
    ANOTHER = "another member"
    EVERY_OTHER = "every other member"
    REACHABLE = "a member whose UDP port is reachable"
    ETCD_MEMBER = "an etcd member"
    SIGNER = "the signer"
    WITH_DATA = "a member that still has its data"
    THAT = "that member"  # the member for which the condition holds


class Condition(Struct, frozen=True):
    """Holds if the case is true of all these members."""

    kind: Case
    members: tuple[str, ...]

    def __str__(self) -> str:
        is_one = len(self.members) == 1
        verbs = {"is": "is", "has": "has"} if is_one else {"is": "are", "has": "have"}
        return _CLAUSES[self.kind].format(names=join_names(self.members), **verbs)


class NextCommand(Struct, frozen=True, kw_only=True):
    """The fields appear in JSON."""

    on: str | None = None
    """The name of a member, a `Place`, or None for a new machine."""
    command: str
    """A word in capitals stands for a value that only the operator has: FILE."""
    why: str = ""
    """In a `Remedy`, the end of the command's sentence: "to finish the replacement"."""
    only_if: tuple[Condition, ...] = ()


class Remark(Struct, frozen=True, kw_only=True):
    """A sentence without a command: a step such as "switch a off", or a caution."""

    text: str
    only_if: tuple[Condition, ...] = ()
    stands_for: tuple[NextCommand, ...] = ()
    """The commands that programs get instead of this sentence (see `in_short`)."""


class Remedy(Struct, frozen=True):
    steps: tuple[NextCommand | Remark, ...] = ()

    @classmethod
    def of(cls, *parts: Remedy | NextCommand | str) -> Remedy:
        """Join the parts in order. A string is a remark, and an empty part is left out."""
        steps: list[NextCommand | Remark] = []
        for part in parts:
            if isinstance(part, Remedy):
                steps += part.steps
            elif part:
                steps.append(Remark(text=part) if isinstance(part, str) else part)
        return cls(tuple(steps))

    @property
    def commands(self) -> tuple[NextCommand, ...]:
        return tuple(command for step in self.steps for command in _commands_of(step))

    def __bool__(self) -> bool:
        return bool(self.steps)

    def __str__(self) -> str:
        return self.text()

    def text(self, between: str = " ") -> str:
        """Like every hint, the text begins in lower case and has no final period."""
        sentences = list(self._sentences())
        later = (sentence[0].upper() + sentence[1:] for sentence in sentences[1:])
        return f".{between}".join((*sentences[:1], *later))

    def _sentences(self) -> Iterator[str]:
        # "on this node" is needed only if the reader is also sent to another machine.
        names_places = any(command.on != Place.HERE for command in self.commands)
        groups = groupby(self.steps, key=lambda step: step.only_if)
        for number, (conditions, steps) in enumerate(groups):
            start = f"if {', and '.join(map(str, conditions))}, " if conditions else ""
            for position, step in enumerate(steps):
                if isinstance(step, Remark):
                    yield step.text if position else start + step.text
                    continue
                place = f" on {step.on or 'the new machine'}" if names_places else ""
                lead = "then " if position else start or ("in any case, " if number else "")
                yield f"{lead}run `{step.command}`{place} {step.why}".rstrip()


def _commands_of(step: NextCommand | Remark) -> Iterator[NextCommand]:
    if isinstance(step, NextCommand):
        yield step
    else:
        for command in step.stands_for:
            yield structs.replace(command, only_if=(*step.only_if, *command.only_if))


def run(command: str, why: str = "", *, on: str | None = Place.HERE) -> Remedy:
    return Remedy.of(NextCommand(on=on and str(on), command=command, why=why))


def when(case: Case, members: Iterable[str], *parts: Remedy | NextCommand | str) -> Remedy:
    """Return the parts under one more condition."""
    condition = Condition(case, tuple(sorted(members)))
    steps = Remedy.of(*parts).steps
    return Remedy(tuple(structs.replace(one, only_if=(condition, *one.only_if)) for one in steps))


def in_manual(section: str, rare: Remedy) -> Remedy:
    """Send people to the manual for a rare case. Programs still get the commands for that case."""
    return in_short(f"for other cases, see {section}", rare)


def in_short(text: str, cases: Remedy) -> Remedy:
    """Give people one sentence for several cases. Programs still get the commands of each case."""
    return Remedy((Remark(text=text, stands_for=cases.commands),))


def documents(commands: Iterable[NextCommand]) -> list[dict[str, object]]:
    """Return the value of the JSON field `next`."""
    return [to_builtins(command) for command in commands]


def join_names(names: Iterable[str]) -> str:
    """Return the sorted names as they stand in a sentence: "a, b and c"."""
    ordered = sorted(names)
    if len(ordered) < 2:
        return "".join(ordered)
    return f"{', '.join(ordered[:-1])} and {ordered[-1]}"
