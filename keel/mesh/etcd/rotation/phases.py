"""Derives a rotation's phase and next step from the signing record and the members' answers.

`replace-ca-now` and the replacement of a lost signer can write a record by which a new root signs
at once. With such a record, the new root waits for nothing before it signs.

Invariants:
* The new root signs only after every member of etcd trusts it.
* The new root signs members' certificates only after every program uses a certificate of the new
  root.
* No automatic step drops the old root. That is the operator's decision.
* A rollback stops trusting the new root only when no member and no program needs that root.
* A root's key is removed only after the signing record has stopped naming that root.
* The new root signs only after another member has a copy of its key, if the mesh keeps copies.
"""

from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from keel.mesh.membership.records import Direction, SigningRecord
from keel.results.outcome import Waiting

COPY = "the recovery copy"  # the subject of the wait for a copy of the new root's key
OPERATOR = "you to replace exported certificates"  # follows "waiting for"


class RotationPhase(StrEnum):
    IDLE = "idle"
    DISTRIBUTING = "distributing"
    AWAITING_CREDENTIALS = "awaiting-credentials"
    SWITCHING = "switching"
    SWITCHED = "switched"
    DROPPING = "dropping"
    ROLLING_BACK = "rolling-back"


class Action(StrEnum):
    OPEN = "open"  # the new root starts to sign for programs
    SWITCH = "switch"  # the new root starts to sign everything
    FORGET = "forget"  # a rollback stops trusting the new root
    DESTROY = "destroy"  # the retired root's key is removed


class MemberProgress(Struct, frozen=True, kw_only=True):
    """How far etcd's members have followed the signing record."""

    total: int = 0  # 0 if etcd's member list is not available
    lagging: tuple[Waiting, ...] = ()
    offline: frozenset[str] = frozenset()  # the names of lagging members that did not respond

    @property
    def done(self) -> int:
        return max(0, self.total - len(self.lagging))


class RotationStatus(Struct, frozen=True, kw_only=True):
    phase: RotationPhase
    record: SigningRecord | None = None  # None before the first rotation
    action: Action | None = None  # the signer's next step, if that step is due
    waiting: tuple[Waiting, ...] = ()  # the members and programs that the next step waits for
    members: MemberProgress = MemberProgress()

    @property
    def exporters(self) -> tuple[str, ...]:
        """The members that have exported a certificate which the operator must replace."""
        return tuple(sorted({wait.waiting_for for wait in self.waiting if wait.remedy}))

    @property
    def waits_for(self) -> tuple[str, ...]:
        """A wait with a command is the operator's, so its member is not named."""
        names = sorted({wait.waiting_for for wait in self.waiting if not wait.remedy})
        return (*names, OPERATOR) if any(wait.remedy for wait in self.waiting) else tuple(names)


class RotationSummary(Struct, frozen=True, kw_only=True):
    """The content of /run/keel/rotation-seen.json: an open rotation as of the signer's last pass.

    The file also keeps the rotation open until its last step, even if the signer has no old key.
    """

    phase: RotationPhase
    since: datetime  # the time of the signing record
    waits_for: tuple[str, ...] = ()
    """Members, and then perhaps OPERATOR and the exporters. A message never gains a field."""

    @property
    def members(self) -> tuple[str, ...]:
        """The value for programs, which names the exporters too."""
        return tuple(sorted(set(self.waits_for) - {OPERATOR}))

    @property
    def text(self) -> str:
        """The value for people, which does not blame the exporters."""
        awaited, operator, _exporters = ", ".join(self.waits_for).partition(OPERATOR)
        return awaited + operator

    def __post_init__(self) -> None:
        if not all(map(str.isprintable, self.waits_for)):  # other members display these names
            raise ValueError("a name is not printable")


def assess(
    record: SigningRecord,
    *,
    switched: bool,
    members: MemberProgress,
    programs: tuple[Waiting, ...],
    copy: tuple[Waiting, ...] = (),
) -> RotationStatus:
    """Return the status of an open rotation.

    `switched` says whether the newest root signs. `programs` are the programs that may still use a
    certificate of the root that is being retired. `copy` is the wait for a copy of the new key.
    """

    def step(
        phase: RotationPhase, action: Action | None, waiting: tuple[Waiting, ...]
    ) -> RotationStatus:
        due = None if waiting else action
        return RotationStatus(
            phase=phase, record=record, action=due, waiting=waiting, members=members
        )

    lagging = members.lagging
    if record.direction is Direction.BACK:
        if len(record.roots) == 1:
            return step(RotationPhase.ROLLING_BACK, Action.DESTROY, ())
        return step(RotationPhase.ROLLING_BACK, Action.FORGET, lagging + programs)
    if len(record.roots) == 1:
        return step(RotationPhase.DROPPING, Action.DESTROY, lagging)
    if switched:
        phase = RotationPhase.SWITCHING if lagging else RotationPhase.SWITCHED
        return step(phase, None, lagging + programs)
    if record.programs is not None:
        return step(RotationPhase.AWAITING_CREDENTIALS, Action.SWITCH, lagging + programs + copy)
    action = Action.OPEN if programs else Action.SWITCH
    return step(RotationPhase.DISTRIBUTING, action, lagging + copy)
