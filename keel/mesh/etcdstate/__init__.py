"""The records in which keel stores its state about etcd. This module is public.

The records are immutable. No function reads or writes a file: a function that changes a record
returns a new record. keel stores the records as JSON, most of them in /var/lib/keel/etcd.

Records:
    Cluster, Marker: This node's membership in the cluster, and the data that belongs to it.
    Lived: This node's disk counter.
    Queue, Queued: The requests that are not completed yet.
    Failures, Failure: The errors of `keel mesh etcd tend` that are not resolved yet.
    Restored, Reservation, Reset: Operations in progress.

Terms:
    The signer is the member that has the key of etcd's root certificate. A cluster record is the
    signer's list of etcd's members (keel.mesh.etcdmsg.ClusterRecord), and its epoch is its sequence
    number. A formation is one bootstrap or reset, and the cluster that results from it.

The field `extra` of each record keeps the fields that a newer version of keel wrote.
"""

from keel.mesh.etcdstate.cluster_stage import (
    Cluster,
    Lived,
    Marker,
    RecordState,
    Stage,
    give_up,
    is_behind,
    mark_formed,
    marker_for,
    matches,
    start,
    state_older,
)
from keel.mesh.etcdstate.pending import (
    Failure,
    Failures,
    Queue,
    Queued,
    Reservation,
    Reset,
    Restored,
    Wanted,
    dequeue,
    enqueue,
    entry_of,
    fail,
    mend,
    tried,
)

# pydoc describes an imported name only if the name is listed here.
__all__ = [
    "Cluster",
    "Failure",
    "Failures",
    "Lived",
    "Marker",
    "Queue",
    "Queued",
    "RecordState",
    "Reservation",
    "Reset",
    "Restored",
    "Stage",
    "Wanted",
    "dequeue",
    "enqueue",
    "entry_of",
    "fail",
    "give_up",
    "is_behind",
    "mark_formed",
    "marker_for",
    "matches",
    "mend",
    "start",
    "state_older",
    "tried",
]
