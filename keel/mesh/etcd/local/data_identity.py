"""Decides whether etcd's data belongs to this member, by the IDs in the data. Pure.

The marker file is stored beside the data directory. So the marker still looks valid after an
operator has replaced the directory, and the data itself must be checked.

Invariants:
* The cluster ID in the data is the ID that the signer's cluster record names.
* Once this member has served, the member ID in the data is the ID with which it served.
* Once this member has served, the log in the data contains an election. `etcdutl snapshot restore`
  with keel's token and members reproduces both IDs, but writes no election.
"""

from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdstate import Cluster
from keel.ports.local_etcd import DataIdentity

REPLACED = (
    "if the original /var/lib/keel-etcd/data still exists, move it back and run"
    " `keel mesh etcd tend`. Otherwise run `keel mesh etcd recover`, or"
    " `keel mesh etcd reset` if most members have lost their data. To load a snapshot into the"
    " cluster, run `keel mesh etcd restore FILE`"
)


def why_foreign(data: DataIdentity | None, cluster: Cluster) -> str | None:
    """Explain why the data is not this member's. Return None if it is, or if there is no data."""
    if data is None:
        return None
    subject = "the data in /var/lib/keel-etcd/data"
    if cluster.cluster_id is not None and data.cluster_id != cluster.cluster_id:
        actual = id_text(data.cluster_id)
        expected = id_text(cluster.cluster_id)
        return f"{subject} belongs to etcd cluster {actual}, but this node is in cluster {expected}"
    if cluster.member_id is None:
        return None
    if data.member_id != cluster.member_id:
        actual = id_text(data.member_id)
        expected = id_text(cluster.member_id)
        return f"{subject} belongs to etcd member {actual}, but this node is member {expected}"
    return f"{subject} was restored from a snapshot without keel" if data.is_unused else None
