"""Decides whether a learner may be promoted to a voter. Pure.

etcd's own check is not enough: 3.5.16 promotes a learner that is dead, and the quorum then counts a
voter that cannot vote. The caller requires a learner to pass this check twice in a row.

Invariants:
* Only a current member of the mesh is promoted.
* The learner responds, has a leader, and is at most MAX_LAG entries behind that leader.
* Every voter responds and has a leader.
"""

from collections.abc import Sequence

from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, unhealthy_voters
from keel.results.outcome import Waiting

MAX_LAG = 100  # In log entries. A busy cluster writes this many in one or two round trips.


def check(learner: ClusterMember, members: Sequence[ClusterMember]) -> str | Waiting:
    """Return what the promotion is waiting for, or else the learner's progress as text."""
    name = learner.name
    what = f"the promotion of {name}"
    if learner.key is None:
        why = f"etcd lists {name}, which is not a member of the mesh"
        return Waiting(what="the cluster's growth", waiting_for=f"the removal of {name}", why=why)
    health = learner.health
    if health is None:
        return Waiting(what=what, waiting_for=name, why=f"etcd on {name} does not respond")
    if not health.leader:
        return Waiting(what=what, waiting_for=name, why=f"etcd on {name} has no leader")
    if down := unhealthy_voters(members):
        return Waiting(what=what, waiting_for=down, why="every voter must be healthy")
    leader = next((member.health for member in members if member.id == health.leader), None)
    if leader is None or leader.leader != health.leader:
        why = "the members do not agree on the leader"
        return Waiting(what=what, waiting_for="the next attempt", why=why)
    progress = f"applied {health.applied} of {leader.commit} log entries"
    if leader.commit - health.applied > MAX_LAG:
        return Waiting(what=what, waiting_for=name, why=f"{name} is catching up ({progress})")
    return progress
