"""What `keel mesh status --wait` waits for. Pure.

Warnings do not count, because many of them stay until the operator acts. An available update of
etcd, for example, must not stop the script that installs the update.
"""

from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.mesh.monitoring.deciding.status_document import Status
from keel.mesh.monitoring.deciding.verdict import ClusterState, EtcdState, MemberState
from keel.mesh.reach.tolerance import LinkKind


def awaited(status: Status) -> str | None:
    """Return the first thing that the mesh lacks, or None if the mesh is ready."""
    capable = {member.name for member in status.members if member.capable}
    capable |= {row.name for row in status.overview if row.is_self and status.node.capable}
    up = {row.name for row in status.overview if row.state is MemberState.UP}
    for row in status.overview:
        # A member beside the cluster may be off. If it relays, other members or paths are missing.
        is_beside = row.name not in capable and row.etcd is EtcdState.NONE
        may_be_off = is_beside and not row.is_self and bool(capable)
        if row.name not in up and not may_be_off:
            return f"{row.name} to be up"
    for path in status.paths:
        if path.path is LinkKind.NONE and up.issuperset(path.between):
            return f"a path between {' and '.join(path.between)}"
    if status.verdict.etcd is ClusterState.NONE and len(capable) < BOOTSTRAP_SIZE:
        return None
    for row in status.overview:
        if row.name in capable and (row.etcd, row.etcd_role) != (EtcdState.SERVING, "voter"):
            return f"{row.name} to serve etcd as a voter"
    return None
