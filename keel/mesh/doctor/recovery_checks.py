"""Judges what the mesh needs after a loss: the recovery key, and copies of the snapshots. Pure."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from keel import codec
from keel.mesh.doctor.findings import SEE_BELOW, Check, Finding, Topic
from keel.mesh.etcd.backup import copies
from keel.mesh.etcd.backup.copies import Copied
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import COPIES_SNAPSHOTS
from keel.mesh.monitoring.recovery_status import RecoverySummary
from keel.types import EtcdClusterId

OLD_COPY = timedelta(days=2)  # A member takes a snapshot every day.
COPY_NOW = "run `keel mesh etcd backup now` to take a snapshot and copy it"


def recovery_key(recovery: RecoverySummary) -> Check:
    """If a key does not work for longer than a few minutes, `recovery-outdated` is the finding."""
    if recovery.recipient is not None:
        detail = "ready" if recovery.recoverable else f"not ready, because {recovery.why}"
        return Check(Topic.RECOVERY_KEY, detail, is_known=recovery.recoverable)
    finding = Finding(
        code="recovery-key-missing",
        text="the mesh has no recovery key, with which any member could replace dead members",
        evidence=("the list of members names no recovery key",),
        remedy=recovery.remedy or "",
        is_advice=True,
    )
    return Check(Topic.RECOVERY_KEY, "the mesh has no recovery key", (finding,))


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
) -> Finding | None:
    if last is None:
        return Finding(
            code="copy-missing",
            text=f"no snapshot of etcd has been copied to {place} yet",
            evidence=("backup.copies names this destination, and keel has recorded no attempt",),
            remedy=COPY_NOW,
            is_advice=True,
        )
    if last.problem:
        return Finding(
            code="snapshot-not-copied",
            text=f"the last copy of etcd's snapshot to {place} failed",
            evidence=(f"the attempt at {codec.time_text(last.tried)} ended with: {last.problem}",),
            remedy=copies.REMEDY,
        )
    if _is_of_earlier_cluster(last, cluster):
        time = codec.time_text(last.taken)
        return Finding(
            code="copy-missing",
            text=f"this node has copied no snapshot of the current etcd cluster to {place} yet",
            evidence=(f"the last copied snapshot is from {time}, and is of an earlier cluster",),
            remedy=COPY_NOW,
            is_advice=True,
        )
    if now - last.taken < OLD_COPY:
        return None
    return Finding(
        code="copy-old",
        text=f"the newest copy of etcd's data at {place} is {_age(now - last.taken)} old",
        evidence=(f"the last copied snapshot is from {codec.time_text(last.taken)}",),
        remedy=COPY_NOW,
    )


def copies_elsewhere(others: Sequence[Member]) -> Check:
    """For a node without destinations. Members announce that they copy, but not when they did."""
    if names := [member.display for member in others if member.speaks(COPIES_SNAPSHOTS)]:
        return Check(
            Topic.COPIES, f"made by {join_names(names)}; run this command there for the age"
        )
    finding = Finding(
        code="copy-missing",
        text="no member copies etcd's snapshots to a place outside the mesh",
        evidence=("no member announces a destination in backup.copies",),
        remedy=(
            "set backup.copies in the spec on a member that runs etcd. Then run `keel mesh sync`"
            " and `keel mesh etcd backup now` there. See docs/backup.md"
        ),
        is_advice=True,
    )
    return Check(Topic.COPIES, "no member makes copies", (finding,))


def _age(age: timedelta) -> str:
    hours = max(0.0, age / timedelta(hours=1))
    if hours < 2:
        return f"{hours * 60:.0f} min"
    return f"{hours:.0f} hours" if hours < 48 else f"{age.days} days"
