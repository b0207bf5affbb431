"""The status at a glance: the verdict, its wording, and one row for each member. Pure.

The verdict says only what this node has seen. A node that is cut off cannot tell whether the other
voters still have a quorum, and a node without etcd does not know the fault tolerance.
"""

from collections.abc import Collection, Sequence
from enum import StrEnum
from typing import Literal

from msgspec import Struct

from keel.mesh.etcd.cluster.listing import Source
from keel.mesh.membership.members import Member, join_names
from keel.mesh.monitoring.deciding import site_outage, unreachable
from keel.mesh.monitoring.deciding.etcd_report import ClusterPhase, EtcdReport, Role
from keel.mesh.monitoring.deciding.etcd_warnings import HIDING_CAUSES
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport, fault_tolerance
from keel.mesh.monitoring.deciding.path_warnings import relay_name
from keel.mesh.monitoring.problems.catalog import ALARMS
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.reach.tolerance import LinkKind
from keel.values.record_types import replace


class Health(StrEnum):
    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"


class ClusterState(StrEnum):
    """What this node knows about the etcd cluster as a whole."""

    NONE = "none"
    STARTING = "starting"
    SERVING = "serving"  # A linearizable read has just succeeded.
    ALARM = "alarm"  # The same, but the database is full or corrupt.
    HAS_LEADER = "has-leader"  # This node is not in the cluster, and a member reports a leader.
    NO_LEADER = "no-leader"
    UNKNOWN = "unknown"


class MemberState(StrEnum):
    """The values of `Liveness`, and the states of members that this node does not contact."""

    UP = "up"
    SUSPECT = "suspect"
    DOWN = "down"
    BLOCKED = "blocked"  # This node blocks the member, or the member's removal is pending.
    REMOVED = "removed"  # Only this node can be in this state.


class EtcdState(StrEnum):
    """The state of one member's etcd."""

    NONE = "none"
    STARTING = "starting"
    SERVING = "serving"
    NOT_SERVING = "not-serving"
    UNKNOWN = "unknown"


class OverviewRow(Struct, frozen=True, kw_only=True):
    """A member of the mesh, which may be this node."""

    name: str
    is_self: bool
    state: MemberState
    path: LinkKind | None  # None for this node. Never UNKNOWN.
    relay: str | None
    round_trip_seconds: float | None  # None for this node, and if the member did not respond.
    etcd: EtcdState
    etcd_role: Literal["voter", "learner"] | None  # None, too, if the role is unknown.
    leader: bool
    signer: bool
    unreachable: bool = False  # The member is down or suspect for this node, but may be running.

    @property
    def state_text(self) -> str:
        return "unreachable" if self.unreachable else self.state


class Verdict(Struct, frozen=True, kw_only=True):
    health: Health
    removed: bool  # This node was removed from the mesh, so the other fields may be outdated.
    members: int  # Both counts include this node.
    members_up: int
    etcd: ClusterState
    fault_tolerance: int | None  # None unless etcd serves and this node can check every voter.
    critical_elsewhere: tuple[str, ...] = ()
    """The members that report a critical problem. `health` is critical only for what this node
    sees itself, because --check and the heartbeat depend on that value."""

    @property
    def tone(self) -> Health:
        """The color of the headline."""
        return Health.CRITICAL if self.critical_elsewhere else self.health


_HEALTH_TEXTS = {
    Health.OK: "All is well.",
    Health.WARNING: "Needs attention.",
    Health.CRITICAL: "Critical.",
}
_CLUSTER_TEXTS = {
    ClusterState.NONE: "There is no etcd cluster.",
    ClusterState.STARTING: "etcd takes no writes yet.",
    ClusterState.SERVING: "etcd takes writes.",
    ClusterState.ALARM: "etcd rejects writes.",
    ClusterState.HAS_LEADER: "etcd has a leader to take writes.",
    ClusterState.NO_LEADER: "etcd takes no writes from this node.",
    ClusterState.UNKNOWN: "Whether etcd takes writes is unknown.",
}
_ETCD_STATES = {
    Role.NONE: EtcdState.NONE,
    Role.STARTING: EtcdState.STARTING,
    Role.LEARNER: EtcdState.SERVING,
    Role.VOTER: EtcdState.SERVING,
    Role.SILENT: EtcdState.NOT_SERVING,
}


def etcd_text(verdict: Verdict) -> str:
    """Return the headline's first sentence, which says whether etcd takes writes."""
    count = verdict.fault_tolerance
    if verdict.removed:
        return "This node was removed from the mesh."
    if count is None or verdict.members == 1:
        return _CLUSTER_TEXTS[verdict.etcd]
    if count == 0:
        return "etcd takes writes, but tolerates no failure."
    return f"etcd takes writes and tolerates {count} {'failures' if count > 1 else 'failure'}."


def health_text(verdict: Verdict) -> str:
    names = verdict.critical_elsewhere
    if names and verdict.health is not Health.CRITICAL:
        where = f"{len(names)} members" if len(names) > 1 else "1 member"
        return f"Critical on {min(join_names(names), where, key=len)}."
    return "No problem now." if _is_fragile(verdict) else _HEALTH_TEXTS[verdict.health]


def _is_fragile(verdict: Verdict) -> bool:
    """Whether everything works, but one failure would stop etcd."""
    return verdict.health is Health.OK and verdict.fault_tolerance == 0 and verdict.members > 1


def members_text(verdict: Verdict) -> str:
    if verdict.removed:
        return ""
    if verdict.members == 1:
        return "This node is the only member."
    return f"{verdict.members_up} of {verdict.members} members up."


def judge(
    mesh: MeshReport,
    etcd: EtcdReport,
    rows: Sequence[OverviewRow],
    warnings: Collection[Problem],
) -> Verdict:
    codes = {warning.code for warning in warnings}
    cluster = _cluster_state(etcd, rows, codes)
    knows_tolerance = cluster is ClusterState.SERVING and not _has_hidden_voter(mesh, etcd, codes)
    return Verdict(
        health=_health(mesh, rows, cluster, warnings),
        removed=mesh.node.is_removed,
        members=sum(row.state is not MemberState.REMOVED for row in rows),
        members_up=sum(row.state is MemberState.UP for row in rows),
        etcd=cluster,
        fault_tolerance=fault_tolerance(mesh, etcd).failures if knows_tolerance else None,
        critical_elsewhere=tuple(one.member.display for one in mesh.members if one.critical),
    )


def _has_hidden_voter(mesh: MeshReport, etcd: EtcdReport, codes: set[str]) -> bool:
    """Whether a voter of a serving cluster may be serving, although it did not report that."""
    if etcd.spare_voters < 0:  # A quorum serves, so more voters serve than have responded.
        return True
    running = {report.member.key for report in mesh.members if report.heard}
    if any(voter.key in running and etcd.role_of(voter) is None for voter in etcd.silent_voters):
        return True
    return bool(etcd.silent_voters and codes & HIDING_CAUSES)


def _health(
    mesh: MeshReport,
    rows: Sequence[OverviewRow],
    cluster: ClusterState,
    warnings: Collection[Problem],
) -> Health:
    """A fault on other members may cause no warning on this node. It still counts."""
    is_critical = any(warning.severity is Severity.CRITICAL for warning in warnings)
    if is_critical or cluster is ClusterState.NO_LEADER:
        return Health.CRITICAL
    is_reported = any(report.critical or report.refused for report in mesh.members)
    if (
        warnings
        or mesh.lacks_path
        or is_reported
        or any(row.etcd is EtcdState.NOT_SERVING for row in rows)
    ):
        return Health.WARNING
    return Health.OK


def _cluster_state(etcd: EtcdReport, rows: Sequence[OverviewRow], codes: set[str]) -> ClusterState:
    states = {row.etcd for row in rows}
    if etcd.known.leader:
        return ClusterState.SERVING if codes.isdisjoint(ALARMS.values()) else ClusterState.ALARM
    if etcd.refuses_keel:
        return ClusterState.UNKNOWN
    if etcd.in_cluster:
        return ClusterState.NO_LEADER
    if EtcdState.SERVING in states:
        return ClusterState.HAS_LEADER
    if EtcdState.NOT_SERVING in states:
        # A node without etcd learns of a leader only from the members that respond.
        return ClusterState.NO_LEADER
    if EtcdState.STARTING in states:
        return ClusterState.STARTING
    return ClusterState.UNKNOWN if EtcdState.UNKNOWN in states else ClusterState.NONE


def overview(mesh: MeshReport, etcd: EtcdReport) -> tuple[OverviewRow, ...]:
    """Return the rows, sorted by name. Blocked members and a removed node have a row too."""
    node = mesh.node
    reports = {report.member.key: report for report in mesh.members}
    rows = [_row(mesh, etcd, member, reports.get(member.key)) for member in node.view.members]
    running = _may_be_running(mesh, etcd)
    rows = [replace(row, unreachable=row.name in running) for row in rows]
    if node.me is None:
        rows.append(_removed_row(node.name))
    return tuple(sorted(rows, key=lambda row: row.name))


def _row(
    mesh: MeshReport, etcd: EtcdReport, member: Member, report: MemberReport | None
) -> OverviewRow:
    is_self = member.key == mesh.node.key
    if is_self and mesh.node.is_removed:
        return _removed_row(member.display)
    path: LinkKind | None
    if report is not None:
        state = MemberState(report.state)
        path = mesh.link_to(member).kind
    else:
        state = MemberState.UP if is_self else MemberState.BLOCKED
        path = None if is_self else LinkKind.NONE
    round_trip = report.round_trip_seconds if report else None
    entry = next((entry for entry in etcd.members if entry.key == member.key), None)
    return OverviewRow(
        name=member.display,
        is_self=is_self,
        state=state,
        path=path,
        relay=relay_name(mesh, member) if report else None,
        round_trip_seconds=None if round_trip is None else round(round_trip, 4),
        etcd=_etcd_state(etcd, member, is_self=is_self),
        etcd_role=_etcd_role(etcd, member, is_self=is_self),
        leader=bool(entry and etcd.known.leader and entry.id == etcd.known.leader),
        signer=member.display == etcd.signer,
    )


def _may_be_running(mesh: MeshReport, etcd: EtcdReport) -> set[str]:
    """Return the names of the silent members that are shown as unreachable."""
    cut_off = (report.member.display for report in unreachable.members(mesh))
    return {*site_outage.why_silent(mesh, etcd), *cut_off}


def _removed_row(name: str) -> OverviewRow:
    return OverviewRow(
        name=name,
        is_self=True,
        state=MemberState.REMOVED,
        path=None,
        relay=None,
        round_trip_seconds=None,
        etcd=EtcdState.NONE,
        etcd_role=None,
        leader=False,
        signer=False,
    )


def _etcd_state(etcd: EtcdReport, member: Member, *, is_self: bool) -> EtcdState:
    entry = next((entry for entry in etcd.members if entry.key == member.key), None)
    role = etcd.roles.get(member.key)
    if role is None:
        may_be_listed = member.capable and etcd.known.source is not Source.ETCD
        return EtcdState.UNKNOWN if entry or may_be_listed else EtcdState.NONE
    if etcd.refuses_keel and role is Role.SILENT:  # keel cannot query etcd on any member.
        return EtcdState.UNKNOWN
    if entry and entry.id in etcd.corrupt_ids:
        return EtcdState.NOT_SERVING
    if entry and role is Role.NONE:  # A new member is listed before its etcd starts.
        is_new = entry.learner or etcd.phase is ClusterPhase.FORMING
        return EtcdState.STARTING if is_new else EtcdState.NOT_SERVING
    if is_self and etcd.phase is ClusterPhase.REMOVED:
        return EtcdState.NOT_SERVING
    state = _ETCD_STATES[role]
    if is_self and state is EtcdState.SERVING and etcd.in_cluster and not etcd.known.leader:
        # etcd still names its last leader for some seconds after it has lost contact.
        return EtcdState.NOT_SERVING
    return state


def _etcd_role(
    etcd: EtcdReport, member: Member, *, is_self: bool
) -> Literal["voter", "learner"] | None:
    """The signer's record does not tell learners from voters, so only etcd's own list counts."""
    if etcd.known.source in (Source.ETCD, Source.STALE):
        entry = next((entry for entry in etcd.members if entry.key == member.key), None)
        return None if entry is None else "learner" if entry.learner else "voter"
    role = etcd.roles.get(member.key)
    if role is Role.LEARNER or (is_self and etcd.phase is ClusterPhase.LEARNER):
        return "learner"
    return "voter" if role is Role.VOTER else None
