"""The results of flows and of the steps of `keel mesh etcd tend`, and the plan of a dry run."""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum
from typing import ClassVar, Generic, TypeVar

from msgspec import Struct

from keel.results.errors import Exit

T = TypeVar("T")


class Done(Struct, Generic[T], frozen=True, kw_only=True):
    """The wanted state is reached. `changed` lists the changes that this run made."""

    value: T
    changed: tuple[str, ...] = ()
    missing: ClassVar[tuple[str, ...]] = ()
    exit: ClassVar[Exit] = Exit.DONE


class Waiting(Struct, frozen=True, kw_only=True):
    """Nothing is wrong, but something else must happen first. A later run or pass continues."""

    what: str
    """A singular noun phrase: "the start of etcd"."""
    waiting_for: str
    """The names of members, or a thing: "b, c", "the signer"."""
    why: str
    """A clause with a noun as its subject: "b is offline"."""
    since: datetime | None = None
    remedy: str = ""
    """The command to run, if only the operator can end the wait and `why` does not name it."""

    @property
    def text(self) -> str:
        return f"{self.what} is waiting for {self.waiting_for}: {self.why}"


class Incomplete(Struct, Generic[T], frozen=True, kw_only=True):
    """Only a part of the work is done. `missing` lists the rest. The command can be run again."""

    value: T
    missing: tuple[str, ...]
    remedy: str
    exit: ClassVar[Exit] = Exit.INCOMPLETE


class Step(Struct, frozen=True, kw_only=True):
    """One idempotent change. `action` and `subject` identify the step for programs."""

    action: str
    subject: str
    why: str
    """The whole step for people, in the imperative: "bring up the WireGuard interface keel0"."""

    @property
    def text(self) -> str:
        return self.why


Row = tuple[bool, str, str, str]
"""Whether a step is needed, followed by the step's `action`, `subject` and `why`."""


class Plan(Struct, frozen=True, kw_only=True):
    """The steps to take, in order, and the work that must wait. A plan without steps is false."""

    steps: tuple[Step, ...] = ()
    waiting: tuple[Waiting, ...] = ()

    @classmethod
    def of(cls, *parts: Plan | Row) -> Plan:
        """Join plans and rows in the given order. Rows that are not needed are left out."""
        steps: list[Step] = []
        waiting: list[Waiting] = []
        for part in parts:
            if isinstance(part, Plan):
                steps += part.steps
                waiting += part.waiting
                continue
            needed, action, subject, why = part
            if needed:
                steps.append(Step(action=action, subject=subject, why=why))
        return cls(steps=tuple(steps), waiting=tuple(waiting))

    def __bool__(self) -> bool:
        return bool(self.steps)


class Planned(Exception):
    """Ends a dry run where the command would make its first change (keel.ports.Host.begin)."""

    def __init__(self, plan: Plan) -> None:
        super().__init__()
        self.plan = plan


class Result(StrEnum):
    NOTHING = "nothing"
    DONE = "done"
    WAITING = "waiting"
    FAILED = "failed"


class StepResult(Struct, frozen=True, kw_only=True):
    """The result of one step of `keel mesh etcd tend`."""

    name: str = ""  # filled in by the pass
    result: Result
    text: str
    waiting: tuple[Waiting, ...] = ()
    open: bool = False
    """A change is in progress, so the next pass should start in seconds instead of minutes."""


def nothing(text: str) -> StepResult:
    return StepResult(result=Result.NOTHING, text=text)


def done(text: str, *, is_open: bool = False) -> StepResult:
    return StepResult(result=Result.DONE, text=text, open=is_open)


def waits(*waiting: Waiting, is_open: bool = False) -> StepResult:
    return StepResult(result=Result.WAITING, text=waiting[0].text, waiting=waiting, open=is_open)
