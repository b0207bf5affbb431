"""Warns about an unusable recovery key, and about duties that have ended with a member. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from keel.mesh.membership import announced
from keel.mesh.membership.members import join_names, words_of
from keel.mesh.membership.records import SelfRecord
from keel.mesh.monitoring.deciding.local_report import RecoveryGap
from keel.mesh.monitoring.deciding.mesh_report import was_removed_after
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node.snapshot import Node

GRACE = timedelta(minutes=10)
"""After a change, the etcd timers need up to five minutes each to publish and to fetch a file."""
DUTY_REMEMBERED = timedelta(days=30)
"""After this time, keel assumes that the operator wants no copies or no alerts."""
DUTIES = {announced.COPIES: Code.COPIES_ENDED, announced.ALERTS: Code.ALERTS_ENDED}


def warnings(node: Node, gap: RecoveryGap | None, now: datetime) -> Iterator[Problem]:
    if node.is_removed:
        return
    if gap and (gap.is_root_uncopied or now - gap.last_change > GRACE):
        yield warn(Code.RECOVERY_OUTDATED, detail=gap.why, remedy=gap.remedy)
    for duty, code in DUTIES.items():
        if former := _ended_with(node, duty, now):
            yield warn(code, detail=join_names(former))


def _ended_with(node: Node, duty: announced.Duty, now: datetime) -> list[str]:
    """Return the recently removed members that had this duty, unless a member still has it."""
    if any(duty.word_in(words_of(member)) for member in node.view.members):
        return []
    return [
        node.name_of(record.ed25519)
        for record in node.roster.bodies(SelfRecord)
        if duty.word_in(record.versions)
        and was_removed_after(node, record.ed25519, now - DUTY_REMEMBERED)
    ]
