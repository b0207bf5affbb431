"""Derives a rotation's phase and next step from the signing record and the members' answers.

Each step waits for all of etcd's members. Only the operator drops the old root or rolls back.
"""

from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from keel.mesh.membership.records import Direction, SigningRecord
from keel.outcome import Waiting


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


class RotationStatus(Struct, frozen=True, kw_only=True):
    phase: RotationPhase
    record: SigningRecord | None = None  # None before the first rotation
    action: Action | None = None  # the signer's next step, if it is due
    waiting: tuple[Waiting, ...] = ()


class RotationSummary(Struct, frozen=True, kw_only=True):
    """/run/keel/rotation-seen.json: an open rotation as of the signer's last pass. The file also
    keeps it open until its last step, even if no old key is left."""

    phase: RotationPhase
    since: datetime  # the time of the signing record
    waits_for: tuple[str, ...] = ()


def assess(
    record: SigningRecord,
    *,
    switched: bool,
    members: tuple[Waiting, ...],
    programs: tuple[Waiting, ...],
) -> RotationStatus:
    """`switched`: the newest root signs. `members` and `programs` are those that lag behind."""

    def step(
        phase: RotationPhase, action: Action | None, waiting: tuple[Waiting, ...]
    ) -> RotationStatus:
        due = None if waiting else action
        return RotationStatus(phase=phase, record=record, action=due, waiting=waiting)

    if record.direction is Direction.BACK:
        if len(record.roots) == 1:
            return step(RotationPhase.ROLLING_BACK, Action.DESTROY, ())
        return step(RotationPhase.ROLLING_BACK, Action.FORGET, members + programs)
    if len(record.roots) == 1:
        return step(RotationPhase.DROPPING, Action.DESTROY, members)
    if switched:
        return step(
            RotationPhase.SWITCHING if members else RotationPhase.SWITCHED, None, members + programs
        )
    if record.programs is not None:
        return step(RotationPhase.AWAITING_CREDENTIALS, Action.SWITCH, members + programs)
    return step(RotationPhase.DISTRIBUTING, Action.OPEN if programs else Action.SWITCH, members)
