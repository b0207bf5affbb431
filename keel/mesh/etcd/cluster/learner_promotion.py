"""Whether a learner may be promoted to a voter, and if not, why. Pure.

etcd's own check is not enough: 3.5.16 promotes a learner that is dead. A learner that has started
has to pass this one twice in a row.
"""

from collections.abc import Sequence

from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, unhealthy_voters
from keel.outcome import Waiting

MAX_LAG = 100  # log entries: what a busy cluster writes in a round trip or two


def check(learner: ClusterMember, members: Sequence[ClusterMember]) -> str | Waiting:
    """What the promotion waits for; if nothing, the learner's progress as text."""
    if learner.key is None:
        why = "etcd lists it, and it is no node of the mesh"
        return Waiting(what=learner.name, waiting_for="its removal", why=why)
    what, health = f"the promotion of {learner.name}", learner.health
    if health is None or not health.leader:
        why = "its etcd does not answer" if health is None else "its etcd hears no leader"
        return Waiting(what=what, waiting_for=learner.name, why=why)
    if down := unhealthy_voters(members):
        return Waiting(what=what, waiting_for=down, why="every voter has to answer first")
    leader = next((member.health for member in members if member.id == health.leader), None)
    if leader is None or leader.leader != health.leader:
        return Waiting(what=what, waiting_for="the next pass", why="the leader changed just now")
    progress = f"applied {health.applied} of {leader.commit}"
    if leader.commit - health.applied > MAX_LAG:
        return Waiting(what=what, waiting_for=learner.name, why=f"it catches up: {progress}")
    return progress
