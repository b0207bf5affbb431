"""This member's stage in the etcd cluster, and the marker that ties etcd's data to that stage.

Invariants:
* A member is `idle`, then `starting` in one formation, then `formed`. It returns to `idle` only by
  abandoning its formation, and from `formed` to `starting` only with a new member ID.
* A member never starts a formation that it has abandoned. `Cluster` rejects such a value.
* A member that is not `idle` knows its formation, its cluster record and the cluster ID. While the
  member stays `formed`, a new record changes neither the formation nor the cluster ID.
* The attempt number never decreases. A new attempt gets a higher number than the marker on disk, so
  old data never matches a new attempt.
* cluster.json is written before the marker. So a marker that is ahead of cluster.json shows that
  cluster.json is an old copy. Only a reset writes the marker first, and reset.json then exists
  until both files agree (keel.mesh.etcd.cluster.reset).

The functions only compute new values. keel.mesh.etcdmsg.verify_grants decides which cluster records
may be applied.
"""

from enum import StrEnum

from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.record_types import StateRecord, replace
from keel.values.types import EtcdClusterId, EtcdMemberId, FormationId, Nonce, RecordHash


class Stage(StrEnum):
    """How far this node has come in joining the etcd cluster.

    IDLE: The node is in no cluster.
    STARTING: The node has accepted a cluster record, and has not recorded a leader yet.
    FORMED: The node's etcd has had a leader. From then on, etcd never starts without its data.
    """

    IDLE = "idle"
    STARTING = "starting"
    FORMED = "formed"


class RecordState(StrEnum):
    """etcd's setting initial-cluster-state, which applies to a start without data.

    NEW: The member creates a cluster together with the other listed members.
    EXISTING: The member joins a running cluster.
    """

    NEW = "new"
    EXISTING = "existing"


class Cluster(StateRecord, frozen=True, kw_only=True):
    """This node's membership in the etcd cluster, as stored in cluster.json.

    Attributes:
        stage: How far this node has come in joining the cluster.
        formation: The ID of the bootstrap or reset that created the cluster.
        nonce: The random value of that formation.
        attempt: A counter that increases whenever this node must start with new data.
        record: The hash of the newest cluster record that this node has accepted.
        epoch: The sequence number of that record.
        cluster_id: etcd's ID of the cluster.
        given_up: The formations that this node has abandoned, and will never start.
        replaced: This node's previous etcd member ID, if the member was replaced.
        member_id: The member ID with which this node's etcd has served in this attempt.
        data_age: The disk counter that keel last wrote into this attempt's marker.
        extra: The fields that a newer version of keel wrote.

    Raises ValueError if the stage is not IDLE and `formation`, `nonce`, `record` or `cluster_id` is
    missing, or `formation` was abandoned.
    """

    stage: Stage = Stage.IDLE
    formation: FormationId | None = None
    nonce: Nonce | None = None
    attempt: int = 0
    record: RecordHash | None = None
    epoch: int = 0
    cluster_id: EtcdClusterId | None = None
    given_up: tuple[FormationId, ...] = ()
    replaced: EtcdMemberId | None = None
    member_id: EtcdMemberId | None = None
    data_age: int | None = None

    def __post_init__(self) -> None:
        complete = None not in (self.formation, self.nonce, self.record, self.cluster_id)
        if self.stage is not Stage.IDLE and not complete:
            raise ValueError(f"stage {self.stage} needs formation, nonce, record and cluster_id")
        if self.formation in self.given_up and self.stage is not Stage.IDLE:
            raise ValueError("the current formation is listed as abandoned")


class Marker(StateRecord, frozen=True, kw_only=True):
    """The file marker.json beside etcd's data, which says to which start the data belongs.

    etcd may use the data only if `formation` and `attempt` equal those of the `Cluster`. A lower
    `data_age` than that of the `Cluster` shows that the data was restored from a backup.
    `is_restored` stands for another proof of that.
    """

    formation: FormationId
    attempt: int
    data_age: int | None = None
    is_restored: bool | None = None


class Lived(StateRecord, frozen=True, kw_only=True):
    """The disk counter, by which keel recognizes a disk that was restored from a backup.

    Attributes:
        counter: Increases after each start of etcd, and once an hour while etcd serves. It jumps
            ahead when the member abandons its data. The other members remember the value, so a
            restored disk has a lower value than they do.
        machine: The MAC addresses of the machine at the last count; in a container, IP addresses.
        extra: The fields that a newer version of keel wrote.
    """

    counter: int = 0
    machine: tuple[str, ...] | None = None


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
    """Return the state after a verified cluster record was accepted.

    `record` is the record's hash. `formation`, `nonce`, `epoch` and `cluster_id` are its fields.
    `replaced` is the member ID that this node discards, and `marker` is the marker on disk.

    A formed member only stores `record` and `epoch`, unless it discards its member ID. Any other
    member is STARTING afterwards. A different formation or a new member ID begins a new attempt,
    whose number is higher than the marker's.
    """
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
        data_age=None,
    )


def mark_formed(cluster: Cluster) -> Cluster:
    """Return the state after this node's etcd has reported a leader."""
    return replace(cluster, stage=Stage.FORMED)


def give_up(cluster: Cluster, formation: FormationId) -> Cluster:
    """Return the state in which this node has abandoned `formation`, and will never start it.

    If `formation` is the node's current formation, the node becomes IDLE.
    """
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
    """Return the marker for the data of the current attempt, or None without a formation."""
    if cluster.formation is None:
        return None
    return Marker(formation=cluster.formation, attempt=cluster.attempt, data_age=cluster.data_age)


def matches(marker: Marker | None, cluster: Cluster) -> bool:
    """Whether the marker exists, and names the current formation and attempt."""
    expected = cluster.formation, cluster.attempt
    return marker is not None and (marker.formation, marker.attempt) == expected


def is_behind(cluster: Cluster, marker: Marker | None) -> bool:
    """Whether the marker shows a later start than `cluster`, so cluster.json is an old copy."""
    if marker is None or marker.formation in cluster.given_up:
        return False
    if cluster.stage is Stage.IDLE:
        return True
    return marker.formation == cluster.formation and marker.attempt > cluster.attempt


def state_older() -> Refused:
    """Return the error for a cluster.json that is an old copy: see `is_behind`."""
    return Refused(
        rule_names.ETCD_STATE_OLDER,
        "/var/lib/keel/etcd/cluster.json is an outdated copy: etcd's data is from a later start",
        "restore the newest /var/lib/keel/etcd/cluster.json, then run `keel mesh etcd tend`. If no"
        " newer copy exists, run `systemctl stop etcd`, then `keel mesh etcd recover`",
    )
