"""Defragments etcd's databases: all by `keel mesh etcd defrag`, this node's own in the tend.

A database never shrinks by itself, and its free pages count towards the quota. A member answers
nobody meanwhile, so they take turns, the leader last, and only while all are healthy voters.
"""

import contextlib
from collections.abc import Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import DeadlinePassed, EtcdError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.cluster import member_list, restart
from keel.mesh.etcd.cluster.learner_promotion import MAX_LAG
from keel.mesh.etcd.errors import alarm_in
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing, waits
from keel.ports import Host, attempts
from keel.ports.etcd import Alarm, EtcdStatus
from keel.spec.model import Spec
from keel.types import LOCALHOST

WORTH_BYTES = 64 << 20
"""The tend defragments once this much is free, and at least half of the database."""
DEFRAGMENT_SECONDS = 300.0  # 250 MB take some seconds, on a slow disk far more
CATCH_UP_SECONDS = 60.0
BRING_BACK = "bring it back first: `keel mesh etcd status` says what it lacks"


class Database(Struct, frozen=True, kw_only=True):
    name: str
    address: IPv6Address
    status: EtcdStatus

    @property
    def size(self) -> int:
        return self.status.db_size_bytes

    @property
    def usage(self) -> str:
        return f"{self.status.db_used_bytes >> 20} of {self.size >> 20} MB are in use"

    @property
    def leads(self) -> bool:
        return self.status.leader == self.status.member_id


def defragment(host: Host, spec: Spec, node: Node) -> tuple[int, int]:
    """Defragment every member, and disarm a quota alarm once there is room. Returns the total size
    of the databases before and after."""
    before = require_healthy(host, node)
    _refuse_small_disks(host, node, before)
    leader = before[-1].address
    alarms = {alarm_in(error) for db in before for error in db.status.errors}
    full = sorted(member for member, alarm in filter(None, alarms) if alarm is Alarm.FULL)
    host.begin(
        (bool(full), "compact", "old revisions", "a database is at its quota"),
        *((True, "defragment", db.name, db.usage) for db in before),
        (bool(full), "disarm", "the alarm", "there is room again"),
    )
    if full:  # else left to etcd's hourly compaction: it makes lagging watchers start over
        host.console.waiting("compacting old revisions")
        etcd = host.etcd_at(leader)
        etcd.compact(etcd.count_keys().revision, timeout_seconds=120.0)
    for db in before:
        host.console.waiting(f"defragmenting the database of {db.name}")
        _defragment(host, db.address, leader)
        host.console.say(f"{db.name} is done")
    after = require_healthy(host, node)
    largest = max(after, key=lambda db: db.size)
    if full and largest.size >= spec.etcd.quota_mb << 20:
        raise Refused(
            "space-still-full",
            f"the database of {largest.name} has {largest.size >> 20} MB all the same",
            "delete unused keys, or raise etcd.quota_mb in every member's spec; then run this"
            " again",
        )
    for member in full:
        host.etcd_at(leader).disarm(member, Alarm.FULL)
    return sum(db.size for db in before), sum(db.size for db in after)


def defragment_own(host: Host, node: Node, own: EtcdStatus | None) -> StepResult:
    """The tend's step: defragment this member if that is worth it and the other voters agree."""
    if own is None or not own.leader or own.learner or not _is_fragmented(own):
        return nothing("little of this member's database is free")
    if own.leader == own.member_id:
        others = [db for db in _databases(host, node) if not db.leads]
        if any(_is_fragmented(db.status) for db in others):
            return nothing("it leads, and others are first")
    _refuse_small_disk("this member", own, host.machine.free_bytes(host.paths.etcd_data.parent))
    waiting = restart.in_turn(host, node, lambda: _defragment(host, LOCALHOST, LOCALHOST))
    if waiting is not None:
        return waits(waiting)
    return done(f"gave {(own.db_size_bytes - own.db_used_bytes) >> 20} MB back to the disk")


def _is_fragmented(status: EtcdStatus) -> bool:
    free = status.db_size_bytes - status.db_used_bytes
    return free >= WORTH_BYTES and free >= status.db_used_bytes


def require_healthy(host: Host, node: Node) -> tuple[Database, ...]:
    """Every member's database, the leader's last; Refused unless all are voters that serve."""
    databases = _databases(host, node)
    if (learner := next((db.name for db in databases if db.status.learner), None)) is not None:
        raise Refused(
            "space-learner",
            f"{learner} copies the cluster's data just now",
            "run this again once it is a voter: `keel mesh etcd status`",
        )
    return databases


def _databases(host: Host, node: Node) -> tuple[Database, ...]:
    listed = member_list.read_list(host, [peer.address for peer in capable_others(node)])
    if isinstance(listed, member_list.NoQuorum):
        raise Refused("space-no-leader", f"etcd has no leader: {listed.why}", BRING_BACK)
    databases = []
    for member in listed.members:
        address = member.address or LOCALHOST
        live = node.view.by_address(address)
        name = live.display if live else member.name
        try:
            status = host.etcd_at(address).status(timeout_seconds=6.0)
        except EtcdError:
            status = None
        if status is None or not status.leader:
            remedy = f"{BRING_BACK}; if it is gone for good, `keel mesh remove {name}`"
            raise Refused("space-unhealthy", f"the etcd of {name} does not serve", remedy)
        databases.append(Database(name=name, address=address, status=status))
    return tuple(sorted(databases, key=lambda db: (db.leads, db.name)))


def _refuse_small_disks(host: Host, node: Node, databases: Sequence[Database]) -> None:
    """A member whose keel does not answer is not checked."""
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    free = {member.address: report.free_bytes for member, report in reports.items()}
    free[node.address] = host.machine.free_bytes(host.paths.etcd_data.parent)
    for db in databases:
        if db.address in free:
            _refuse_small_disk(db.name, db.status, free[db.address])


def _refuse_small_disk(name: str, status: EtcdStatus, free: int) -> None:
    """If the disk fills up during a defragmentation, etcd dies with its next write."""
    needed = status.db_used_bytes * 11 // 10
    if free < needed:
        raise Refused(
            "space-small-disk",
            f"defragmenting takes {max(1, needed >> 20)} MB of disk on {name}, and {free >> 20} MB"
            " are free",
            "free some there, then run this again",
        )


def _defragment(host: Host, address: IPv6Address, leader: IPv6Address) -> None:
    host.etcd_at(address).defragment(timeout_seconds=DEFRAGMENT_SECONDS)
    for _ in attempts(host.clock, CATCH_UP_SECONDS, pause=0.5):
        with contextlib.suppress(EtcdError):
            status, leading = host.etcd_at(address).status(), host.etcd_at(leader).status()
            if status.leader and leading.raft_index - status.applied_index <= MAX_LAG:
                return
    raise DeadlinePassed("the defragmentation", "the member to catch up")
