"""Judges what the mesh needs after a loss: the recovery key, and copies of the snapshots. Pure."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from keel.formats import codec
from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.etcd.backup import copies
from keel.mesh.etcd.backup.copies import Copied
from keel.mesh.membership.members import Member, join_names
from keel.mesh.monitoring.deciding.mesh_report import RecoverySummary
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.values.types import EtcdClusterId

OLD_COPY = timedelta(days=2)  # A member takes a snapshot every day.


def recovery_key(recovery: RecoverySummary) -> Check:
    """The findings are the warnings of the status, which may come some minutes later."""
    detail = "ready" if recovery.recoverable else f"not ready, because {recovery.why}"
    return Check(Topic.RECOVERY_KEY, detail, is_known=recovery.recoverable)


def own_copies(
    attempts: Mapping[str, Copied | None], cluster: EtcdClusterId | None, now: datetime
) -> Check:
    """`attempts` has the last attempt for each destination in this node's spec."""
    findings = [_judge_copy(place, last, cluster, now) for place, last in attempts.items()]
    copied = [last for last in attempts.values() if last and not last.problem]
    times = [last.taken for last in copied if not _is_of_earlier_cluster(last, cluster)]
    detail = f"the newest copy is {_age(now - max(times))} old" if times else SEE_BELOW
    return Check(Topic.COPIES, detail, tuple(filter(None, findings)))


def _is_of_earlier_cluster(last: Copied, cluster: EtcdClusterId | None) -> bool:
    return cluster is not None and last.cluster_id not in (None, cluster)


def _judge_copy(
    place: str, last: Copied | None, cluster: EtcdClusterId | None, now: datetime
) -> Problem | None:
    if last is None:
        return finding(
            Code.COPY_MISSING,
            "backup.copies names this destination, and keel has recorded no attempt",
            detail=f"no snapshot of etcd has been copied to {place} yet",
        )
    if last.problem:
        return finding(
            Code.SNAPSHOT_NOT_COPIED,
            f"the attempt at {codec.time_text(last.tried)} reports: {last.problem}",
            text=f"the last copy of etcd's snapshot to {place} failed",
            remedy=copies.REMEDY,
        )
    if _is_of_earlier_cluster(last, cluster):
        time = codec.time_text(last.taken)
        return finding(
            Code.COPY_MISSING,
            f"the last copied snapshot is from {time}, and is of an earlier cluster",
            detail=f"this node has copied no snapshot of the current etcd cluster to {place} yet",
        )
    if now - last.taken < OLD_COPY:
        return None
    return finding(
        Code.COPY_OLD,
        f"the last copied snapshot is from {codec.time_text(last.taken)}",
        subject=place,
        detail=_age(now - last.taken),
    )


def copies_elsewhere(others: Sequence[Member]) -> Check:
    """For a node without destinations. Members announce that they copy, but not when they did."""
    if names := [one.display for one in others if one.facts.copies_snapshots]:
        return Check(
            Topic.COPIES, f"made by {join_names(names)}; run this command there for the age"
        )
    found = finding(
        Code.COPY_MISSING,
        "no member announces a destination in backup.copies",
        detail="no member copies etcd's snapshots to a place outside the mesh",
        remedy=(
            "set backup.copies in the spec on a member that runs etcd. Then run"
            " `keel mesh sync && keel mesh etcd backup now` there. See docs/backup.md"
        ),
    )
    return Check(Topic.COPIES, "no member makes copies", (found,))


def _age(age: timedelta) -> str:
    hours = max(0.0, age / timedelta(hours=1))
    if hours < 2:
        return f"{hours * 60:.0f} min"
    return f"{hours:.0f} hours" if hours < 48 else f"{age.days} days"
