"""Decides whether etcd's data is this member's own, by the IDs in the data itself. Pure.

The marker lies beside the data directory, so it stays valid when somebody replaces that directory.

* The cluster ID must be the one that the signer's record names.
* The member ID must be the one with which this member has served.
* A member that has served has seen an election. `etcdutl snapshot restore` with keel's own token
  and members repeats both IDs, but writes a log without an election.
"""

from keel.mesh.etcd.ids import id_text
from keel.mesh.etcdstate import Cluster
from keel.ports.local_etcd import DataIdentity

REPLACED = (
    "if the original /var/lib/keel-etcd/data still exists, move it back and run `keel mesh etcd"
    " tend`. Otherwise run `keel mesh etcd recover --replace`, or `keel mesh etcd reset` if most"
    " members have lost their data. To load a snapshot into the cluster, use `keel mesh etcd"
    " restore FILE`"
)


def why_foreign(data: DataIdentity | None, cluster: Cluster) -> str | None:
    """Why the data is not this member's own; None if it is, or if there is no data."""
    if data is None:
        return None
    subject = "the data in /var/lib/keel-etcd/data"
    if cluster.cluster_id is not None and data.cluster_id != cluster.cluster_id:
        actual, expected = id_text(data.cluster_id), id_text(cluster.cluster_id)
        return f"{subject} belongs to etcd cluster {actual}, and this node to {expected}"
    if cluster.member_id is None:
        return None
    if data.member_id != cluster.member_id:
        actual, expected = id_text(data.member_id), id_text(cluster.member_id)
        return f"{subject} belongs to etcd member {actual}, and this node is member {expected}"
    return f"{subject} was restored from a snapshot without keel" if data.is_unused else None
