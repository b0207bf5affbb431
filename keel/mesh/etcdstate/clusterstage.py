"""This member's stage in the etcd cluster, and the marker that ties etcd's data to it."""

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum

from keel.errors import Refused
from keel.record_types import public_record, replace
from keel.types import EtcdClusterId, EtcdMemberId, FormationId, Nonce, RecordHash


class Stage(StrEnum):
    IDLE = "idle"
    STARTING = "starting"
    FORMED = "formed"


class RecordState(StrEnum):
    """etcd's initial-cluster-state."""

    NEW = "new"
    EXISTING = "existing"


@public_record
class Cluster:
    """cluster.json."""

    stage: Stage = Stage.IDLE
    formation: FormationId | None = None
    nonce: Nonce | None = None
    attempt: int = 0  # grows each time the data is moved aside for a fresh start
    record: RecordHash | None = None  # the newest cluster record that was accepted
    epoch: int = 0
    cluster_id: EtcdClusterId | None = None
    given_up: tuple[FormationId, ...] = ()
    replaced: EtcdMemberId | None = None  # this node's previous member ID
    member_id: EtcdMemberId | None = None  # with which its etcd has served in this attempt
    extra: Mapping[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        complete = None not in (self.formation, self.nonce, self.record, self.cluster_id)
        if self.stage is not Stage.IDLE and not complete:
            raise ValueError(f"stage {self.stage} needs formation, nonce, record and cluster_id")
        if self.formation in self.given_up and self.stage is not Stage.IDLE:
            raise ValueError("its formation was given up")


@public_record
class Marker:
    """Lies beside etcd's data, and names the only start that may use it."""

    formation: FormationId
    attempt: int
    extra: Mapping[str, object] = field(default_factory=dict)


@public_record
class Lived:
    """The disk's age, counted in etcd's starts and hours. A restored disk has a lower count."""

    counter: int = 0
    machine: tuple[str, ...] | None = None  # what identified the machine at the last count
    extra: Mapping[str, object] = field(default_factory=dict)


def start(
    cluster: Cluster,
    *,
    formation: FormationId,
    nonce: Nonce,
    record: RecordHash,
    epoch: int,
    cluster_id: EtcdClusterId,
    replaced: EtcdMemberId | None = None,
    marker: Marker | None = None,
) -> Cluster:
    """Apply a cluster record. Another formation or a new member ID begins a new attempt, numbered
    above the `marker`'s so that old data never matches it."""
    new_id = replaced not in (None, cluster.replaced)
    if cluster.stage is Stage.FORMED and not new_id:
        return replace(cluster, record=record, epoch=epoch)
    resumes = cluster.stage is Stage.STARTING and cluster.formation == formation and not new_id
    last = max(cluster.attempt, marker.attempt if marker is not None else 0)
    return replace(
        cluster,
        stage=Stage.STARTING,
        formation=formation,
        nonce=nonce,
        attempt=cluster.attempt if resumes else last + 1,
        record=record,
        epoch=epoch,
        cluster_id=cluster_id,
        replaced=replaced if new_id else cluster.replaced,
        member_id=None,
    )


def mark_formed(cluster: Cluster) -> Cluster:
    return replace(cluster, stage=Stage.FORMED)


def give_up(cluster: Cluster, formation: FormationId) -> Cluster:
    """Record that this member never starts that formation again."""
    given_up = tuple(sorted({*cluster.given_up, formation}))
    if cluster.formation != formation:
        return replace(cluster, given_up=given_up)
    return Cluster(
        attempt=cluster.attempt,
        epoch=cluster.epoch,
        given_up=given_up,
        replaced=cluster.replaced,
        extra=cluster.extra,
    )


def marker_for(cluster: Cluster) -> Marker | None:
    if cluster.formation is None:
        return None
    return Marker(formation=cluster.formation, attempt=cluster.attempt)


def matches(marker: Marker | None, cluster: Cluster) -> bool:
    expected = cluster.formation, cluster.attempt
    return marker is not None and (marker.formation, marker.attempt) == expected


def is_behind(cluster: Cluster, marker: Marker | None) -> bool:
    """Whether cluster.json is an old copy. It is always written before the marker."""
    if marker is None or marker.formation in cluster.given_up:
        return False
    if cluster.stage is Stage.IDLE:
        return True
    return marker.formation == cluster.formation and marker.attempt > cluster.attempt


def state_older() -> Refused:
    return Refused(
        "etcd-state-older",
        "/var/lib/keel/etcd/cluster.json is an older copy: etcd's data marker is of a later start",
        "put the newest /var/lib/keel/etcd/cluster.json back, then `keel mesh etcd tend`; if there"
        " is none, `systemctl stop etcd` and `keel mesh etcd recover --replace`",
    )
