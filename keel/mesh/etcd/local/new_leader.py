"""Moves the leadership for a follower whose disk has gone back in time.

A leader remembers how far each follower's log goes. If the log is shorter after a restore, the
follower's etcd exits at the first heartbeat. A new leader remembers nothing, and sends the entries
again. No API shows what a leader remembers, so only that exit reveals the restore.
"""

from keel.mesh.etcd.local import failure, log_reports
from keel.mesh.node import store
from keel.ports import Host, UnitState
from keel.results.errors import EtcdError


def move_if_needed(host: Host, unit: UnitState) -> None:
    """For the start guard. A leader without another serving voter steps down by itself."""
    if not failure.has_gone_back(host, unit):
        return
    capable = [member for member in store.others(store.require(host)) if member.capable]
    statuses = log_reports.statuses(host, capable)
    serving = {member: etcd for member, etcd in statuses.items() if etcd.leader}
    leaders = [member for member, etcd in serving.items() if etcd.leader == etcd.member_id]
    voters = [member for member, etcd in serving.items() if not (etcd.learner or member in leaders)]
    if not (leaders and voters):
        return
    successor = max(voters, key=lambda member: serving[member].applied_index)
    host.console.say(f"This node's data has gone back in time, so {successor.display} must lead.")
    try:
        host.etcd_at(leaders[0].address).move_leader(serving[successor].member_id)
    except EtcdError as error:  # etcd exits again, and the next start repeats the transfer.
        host.console.say(f"Failed to transfer the leadership: {error.summary()}")
