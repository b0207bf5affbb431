"""The results of flows and of a tend's steps, and the Plan that a dry run shows."""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum
from typing import ClassVar, Generic, TypeVar

from msgspec import Struct

from keel.errors import Exit

T = TypeVar("T")


class Done(Struct, Generic[T], frozen=True, kw_only=True):
    """The wanted state holds; `changed` lists what this run did for it."""

    value: T
    changed: tuple[str, ...] = ()
    missing: ClassVar[tuple[str, ...]] = ()
    exit: ClassVar[Exit] = Exit.DONE


class Waiting(Struct, frozen=True, kw_only=True):
    """Nothing is wrong, but something has to happen first; a later run or pass continues."""

    what: str
    waiting_for: str
    why: str
    since: datetime | None = None
    remedy: str = ""
    """The command to type, if only the operator can end the wait and `why` does not name it."""

    @property
    def text(self) -> str:
        return f"{self.what} waits for {self.waiting_for}: {self.why}"


class Incomplete(Struct, Generic[T], frozen=True, kw_only=True):
    """Some of it is done, the rest is named; running again is safe."""

    value: T
    missing: tuple[str, ...]
    remedy: str
    exit: ClassVar[Exit] = Exit.INCOMPLETE


class Step(Struct, frozen=True, kw_only=True):
    """One idempotent change: what is done (`action`, on `subject`) and why, in words."""

    action: str
    subject: str
    why: str

    @property
    def text(self) -> str:
        return f"{self.action} {self.subject}: {self.why}"


Row = tuple[bool, str, str, str]  # whether a step is needed, and its action, subject and reason


class Plan(Struct, frozen=True, kw_only=True):
    """The steps to take, in order, and what has to be waited for. False without steps."""

    steps: tuple[Step, ...] = ()
    waiting: tuple[Waiting, ...] = ()

    @classmethod
    def of(cls, *parts: Plan | Row) -> Plan:
        """These plans and the needed ones of these rows, in order."""
        steps, waiting = list[Step](), list[Waiting]()
        for part in parts:
            if isinstance(part, Plan):
                steps += part.steps
                waiting += part.waiting
            elif part[0]:
                steps.append(Step(action=part[1], subject=part[2], why=part[3]))
        return cls(steps=tuple(steps), waiting=tuple(waiting))

    def __bool__(self) -> bool:
        return bool(self.steps)


class Planned(Exception):
    """A dry run ends where the command would make its first change (keel.ports.Host.begin)."""

    def __init__(self, plan: Plan) -> None:
        super().__init__()
        self.plan = plan


class Result(StrEnum):
    NOTHING = "nothing"
    DONE = "done"
    WAITING = "waiting"
    FAILED = "failed"


class StepResult(Struct, frozen=True, kw_only=True):
    """The result of one step of a tend. `open`: a transition is under way, so the next pass should
    come in seconds instead of minutes."""

    name: str = ""  # filled in by the pass
    result: Result
    text: str
    waiting: tuple[Waiting, ...] = ()
    open: bool = False


def nothing(text: str) -> StepResult:
    return StepResult(result=Result.NOTHING, text=text)


def done(text: str, *, is_open: bool = False) -> StepResult:
    return StepResult(result=Result.DONE, text=text, open=is_open)


def waits(*waiting: Waiting, is_open: bool = False) -> StepResult:
    return StepResult(result=Result.WAITING, text=waiting[0].text, waiting=waiting, open=is_open)
