"""Defragments etcd's databases: all for `keel mesh etcd defrag`, or this node's own in the tend.

A database never shrinks without a defragmentation, and its free pages count towards the quota. A
member does not respond while it is being defragmented.

Invariants:
(E1) The command starts only if every member is a healthy voter, or if the quota alarm has stopped
     the writes anyway. It defragments one serving voter at a time, the leader last, and waits for
     each voter to catch up.
(E2) The tend defragments only with the consent of the other voters, as for a restart.
(E3) A member is defragmented only if its disk has room for a copy of the database. If the quota
     alarm has stopped the writes, a member that does not report its disk is defragmented too.
(E4) The quota alarm is disarmed only after the database of every serving member is below that
     member's own quota. If that member's etcd does not report the quota, the announced one counts.
(E5) Nothing is defragmented while a member sends its database. That member would wait for the end
     of the copy, and answer no request meanwhile. A member that times out counts as sending.
"""

import contextlib
from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.cluster import member_list, restart
from keel.mesh.etcd.cluster.learner_promotion import MAX_LAG
from keel.mesh.etcd.local import data_transfer, in_use, work
from keel.mesh.etcd.local.quota_policy import FILLING_PERCENT, how_to_raise, percent
from keel.mesh.etcd.local.transfer_progress import how_to_end
from keel.mesh.etcdmsg.form_messages import REPORT, Measure, Measured
from keel.mesh.etcdstate.signer import verified_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.node.store import Node
from keel.ports import Host, attempts
from keel.ports.etcd import Alarm, EtcdApi, EtcdStatus
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import DeadlinePassed, EtcdError, Refused, after_change
from keel.results.outcome import StepResult, done, nothing, waits
from keel.results.remedy import Case, Remedy, in_manual, join_names, run, when
from keel.values.types import LOCALHOST

WORTH_BYTES = 64 << 20
"""The tend defragments a database once this much of it, and at least half of it, is free."""
DEFRAGMENT_SECONDS = 300.0  # 250 MB take a few seconds, but far longer on a slow disk.
CATCH_UP_SECONDS = 60.0


class Database(Struct, frozen=True, kw_only=True):
    name: str
    address: IPv6Address
    status: EtcdStatus

    @property
    def size(self) -> int:
        return self.status.db_size_bytes

    @property
    def usage(self) -> str:
        return f"{self.status.db_used_bytes >> 20} of {self.size >> 20} MB in use"

    @property
    def leads(self) -> bool:
        return self.status.leader == self.status.member_id


class Defragmented(Struct, frozen=True, kw_only=True):
    """The size of each defragmented database, and the members that were left out (E1)."""

    before_bytes: tuple[int, ...]
    after_bytes: tuple[int, ...]
    left_out: tuple[str, ...]


def defragment(host: Host, node: Node) -> Defragmented:
    """Defragment every member, and disarm a quota alarm once there is room."""
    host.console.waiting("Checking that every member is healthy")
    databases, down = _survey(host, node)
    alarms = {alarm for db in databases for alarm in db.status.alarms}
    full = sorted(member for member, alarm in alarms if alarm is Alarm.FULL)
    if not full or not any(db.leads for db in databases):
        _refuse_down(host, node, down)
        _refuse_learner(databases)
    before = [db for db in databases if not db.status.learner]  # etcd refuses it on a learner.
    _refuse_sender(host, node, before)
    _refuse_small_disks(host, node, before, is_repair=bool(full))
    leader = before[-1].address
    # A compaction makes lagging watchers start over, so it is otherwise left to etcd's hourly one.
    compacts = bool(full) or _is_any_filling(host, before)
    reason = "etcd is full" if full else "etcd is nearly full"
    host.begin(
        (compacts, "compact", "old revisions", f"compact old revisions, because {reason}"),
        *(
            (True, "defragment", db.name, f"defragment the database of {db.name} ({db.usage})")
            for db in before
        ),
        (bool(full), "disarm", "the alarm", "disarm etcd's quota alarm"),
    )
    if compacts:
        host.console.waiting("Compacting old revisions")
        with member_list.etcd_of(host, leader) as etcd:
            etcd.compact(etcd.count_keys().revision, timeout_seconds=120.0)
    for count, db in enumerate(before):
        host.console.waiting(f"Defragmenting {db.name}: {count} of {len(before)} members done")
        _defragment(host, db.address, leader, db.name)
        host.console.say(f"Defragmented the database of {db.name}.")
    after = _disarm(host, node, leader, full)
    return Defragmented(
        before_bytes=tuple(db.size for db in before),
        after_bytes=tuple(db.size for db in after if not db.status.learner),
        left_out=(*down.values(), *(db.name for db in databases if db.status.learner)),
    )


def _refuse_sender(host: Host, node: Node, databases: Sequence[Database]) -> None:
    """A former leader may still be sending, so every member is asked (E5)."""

    def refuse(db: Database) -> None:
        try:
            names = data_transfer.ask_receivers(host, node, db.address)
        except EtcdError as error:
            raise Refused(
                "space-unhealthy",
                f"every member of etcd must be healthy, but etcd on {db.name} has not reported"
                f" whether it is sending its database: {error.message}",
                f"run this command again. If the link to {db.name} is slow, run it on {db.name}",
            ) from error
        if names:
            raise Refused(
                "space-copying",
                f"cannot defragment {db.name} while it sends its database to {join_names(names)}",
                f"run this command again when the copy has ended. Or {how_to_end(names)}",
            )

    in_parallel(refuse, databases)


def _is_any_filling(host: Host, databases: Sequence[Database]) -> bool:
    """Deleted keys leave such a database only through a compaction."""
    quotas = _quotas(host, databases)
    limited = (db for db in databases if db.name in quotas)
    return any(percent(quotas[db.name], db.size) >= FILLING_PERCENT for db in limited)


def _quotas(host: Host, databases: Sequence[Database]) -> dict[str, int]:
    """Return the quota in MB of each member that has one."""
    found = in_parallel(lambda db: in_use.quota_mb(host, db.address), databases)
    return {db.name: quota_mb for db, quota_mb in found.items() if quota_mb}


@after_change()
def _disarm(
    host: Host, node: Node, leader: IPv6Address, full: Sequence[int]
) -> tuple[Database, ...]:
    """Disarm the quota alarms of the members `full` (E4). Return the databases."""
    after, down = _survey(host, node)
    if not full:
        _refuse_down(host, node, down)
        return after
    _refuse_still_full(host, after, down.values())
    with member_list.etcd_of(host, leader) as etcd:
        for member in full:
            etcd.disarm(member, Alarm.FULL)
    return after


def _refuse_still_full(host: Host, databases: Sequence[Database], down: Collection[str]) -> None:
    """Compare each database with the quota that its own etcd runs with."""
    quotas = _quotas(host, databases)
    for db in databases:
        if db.name not in quotas or db.size < quotas[db.name] << 20:
            continue
        largest = max(quotas.values())
        remedy = (
            "delete unused keys, or raise etcd.quota_mb in the spec and run `keel spec apply` on"
            " each member, one at a time"
        )
        if db.size < largest << 20:
            remedy = how_to_raise(largest, *(name for name in quotas if quotas[name] < largest))
        if down:  # The restart may pause the reads, but the cluster rejects writes anyway.
            remedy += (
                f". If that command postpones the restart of etcd because of {join_names(down)},"
                " run `systemctl restart etcd` after it"
            )
        raise Refused(
            "space-still-full",
            f"the database of {db.name} still has {db.size >> 20} MB after the defragmentation,"
            f" and the quota of {db.name} is {quotas[db.name]} MB",
            f"{remedy}. Then run this command again",
        )


def defragment_own(host: Host, node: Node, own: EtcdStatus | None) -> StepResult:
    """Defragment this member if that frees enough space (E2). A step of the tend."""
    if own is None or not own.leader or own.learner or not _is_fragmented(own):
        return nothing("no defragmentation is due")
    if own.leader == own.member_id:
        others = [db for db in _databases(host, node) if not db.leads]
        if any(_is_fragmented(db.status) for db in others):
            return nothing("this member is the leader, and is defragmented after the others")
    _refuse_small_disk(node.name, own, host.machine.free_bytes(host.paths.etcd_data.parent))
    what = "the defragmentation of this member"
    waiting = data_transfer.until_sent(host, node, what) or restart.in_turn(
        host, node, lambda: _defragment(host, LOCALHOST, LOCALHOST, node.name), what=what
    )
    if waiting is not None:
        return waits(waiting)
    freed = own.db_size_bytes - own.db_used_bytes
    # The next round releases the old file (keel.mesh.etcd.local.database_link).
    return done(f"defragmented this member's database, which freed {freed >> 20} MB", is_open=True)


def _is_fragmented(status: EtcdStatus) -> bool:
    free = status.db_size_bytes - status.db_used_bytes
    return free >= WORTH_BYTES and free >= status.db_used_bytes


def require_healthy(host: Host, node: Node) -> tuple[Database, ...]:
    """Return every member's database, the leader's last. Refused unless all are healthy voters."""
    databases = _databases(host, node)
    _refuse_learner(databases)
    return databases


def _refuse_learner(databases: Sequence[Database]) -> None:
    if (learner := next((db.name for db in databases if db.status.learner), None)) is not None:
        raise Refused(
            "space-learner",
            f"every member of etcd must be a voter, but {learner} is still a learner",
            f"run this command again once `keel mesh etcd status` shows {learner} as a voter",
        )


def _databases(host: Host, node: Node) -> tuple[Database, ...]:
    databases, down = _survey(host, node)
    _refuse_down(host, node, down)
    return databases


def _refuse_down(host: Host, node: Node, down: Mapping[IPv6Address, str]) -> None:
    """A member whose keel responds is not lost, whatever is wrong with its etcd."""
    for address, name in down.items():
        summary = f"every member of etcd must be healthy, but etcd on {name} is not serving"
        remedy = f"run `keel mesh status` on {name} and follow its hints, then try again"
        if_lost = Remedy()
        peer = node.view.by_address(address) if address != node.address else None
        if peer and not broadcast.answered(broadcast.ping(host, node, [peer])):
            remedy = f"check that {name} is running and online, then try again"
            command = commands.remove(node.view, peer.key)
            if peer.key == verified_signer(State(host, node)):  # The mesh needs a new signer too.
                command = commands.replace(node.view, [peer.key])
            removal = when(Case.LOST, [name], run(command))
            if_lost = in_manual("member-down in docs/trouble.md", removal)
        raise Refused("space-unhealthy", summary, Remedy.of(remedy, if_lost))


def _status_if_serving(etcd: EtcdApi) -> EtcdStatus | None:
    try:
        status = etcd.status(timeout_seconds=6.0)
    except EtcdError:
        return None
    if not status.leader:
        return None
    if status.learner or work.is_working(etcd, status.applied_index, work.PATIENT_SECONDS):
        return status
    return None


def _survey(host: Host, node: Node) -> tuple[tuple[Database, ...], dict[IPv6Address, str]]:
    """Return the serving members' databases, the leader's last, and the other members' names."""
    listed = member_list.read_list(host, [peer.address for peer in capable_others(node)])
    if isinstance(listed, member_list.NoQuorum):
        raise listed.refusal(rule_names.SPACE_NO_LEADER)
    databases = []
    down = {}
    addresses = [member.address or LOCALHOST for member in listed.members]
    statuses = in_parallel(lambda address: _status_if_serving(host.etcd_at(address)), addresses)
    for address, status in statuses.items():
        name = member_list.name_at(node, address)
        if status is None:
            down[address] = name
        else:
            databases.append(Database(name=name, address=address, status=status))
    return tuple(sorted(databases, key=lambda db: (db.leads, db.name))), down


def _refuse_small_disks(
    host: Host, node: Node, databases: Sequence[Database], *, is_repair: bool
) -> None:
    """Check each member's disk (E3)."""
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    free = {member.address: report.free_bytes for member, report in reports.items()}
    if any(db.address == node.address for db in databases):  # Otherwise there is no directory.
        free[node.address] = host.machine.free_bytes(host.paths.etcd_data.parent)
    for db in databases:
        if db.address in free:
            _refuse_small_disk(db.name, db.status, free[db.address])
        elif not is_repair:
            raise Refused(
                "space-unhealthy",
                f"every member of etcd must be healthy, but {db.name} has not reported its free"
                " disk space",
                f"run `keel mesh status` on {db.name} and follow its hints, then try again",
            )


def _refuse_small_disk(name: str, status: EtcdStatus, free: int) -> None:
    """Refuse a disk that would fill up: etcd would then exit at its next write."""
    needed = status.db_used_bytes * 11 // 10
    if free < needed:
        raise Refused(
            "space-small-disk",
            f"cannot defragment {name}: that needs {max(1, needed >> 20)} MB of disk space, and"
            f" only {free >> 20} MB are free",
            f"free disk space for /var/lib/keel-etcd on {name}, then run `keel mesh etcd defrag`",
        )


def _defragment(host: Host, address: IPv6Address, leader: IPv6Address, name: str) -> None:
    """Defragment the member at `address`, and wait until it has caught up with `leader`."""
    with member_list.etcd_of(host, address) as etcd:
        etcd.defragment(timeout_seconds=DEFRAGMENT_SECONDS)
    for _ in attempts(host.clock, CATCH_UP_SECONDS, pause=0.5):
        with contextlib.suppress(EtcdError):
            statuses = in_parallel(lambda at: host.etcd_at(at).status(), {address, leader})
            status, leading = statuses[address], statuses[leader]
            if status.leader and leading.raft_index - status.applied_index <= MAX_LAG:
                return
    raise DeadlinePassed("the defragmentation", f"{name} to catch up")
