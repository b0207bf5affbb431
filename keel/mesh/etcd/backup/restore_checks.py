"""Checks for the conditions that would stop a restore halfway.

etcd keeps the old values until its next compaction. So every member needs space for all writes, in
addition to its current database. etcd does not publish its limits for one request. So keel sends
the largest transactions in a form that etcd checks but does not execute. That adds up to two
entries to etcd's log, even in a dry run.

Invariants:
(K1) No check changes a key, and no value from the snapshot reaches etcd's log.
(K2) The quotas are checked before any transaction is sent. A request that exceeds a quota raises
     etcd's alarm, even if the request is not executed.
(K3) A member that may be running is always checked. Only a member whose etcd and keel both do not
     respond is left out, because it must not block the restore. Its start guard raises its quota.
"""

from collections.abc import Collection, Mapping
from ipaddress import IPv6Address

from msgspec import Struct, field

from keel.mesh.channel import rpc
from keel.mesh.etcd.backup.compare import one_line, printable
from keel.mesh.etcd.backup.restore_batches import OPERATION_BYTES, Batch
from keel.mesh.etcd.backup.restore_writes import MAX_WINDOW_BYTES
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd_errors import Cause, cause_of
from keel.mesh.etcdmsg.form_messages import REPORT, Measure, Measured
from keel.mesh.membership.members import Member, quota_of
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import Alarm, EtcdStatus, KeyValue
from keel.ports.parallel import in_parallel
from keel.results.errors import EtcdError, Refused
from keel.spec.model import MAX_QUOTA_MB
from keel.values.types import LOCALHOST

MB = 1 << 20
PAGE_BYTES = 4096
PAGE_FILL_BYTES = 3600  # etcd fills a page to 90 %
RECORD_BYTES = 72
"""The overhead that etcd stores with each key and value: revisions, a lease, and bbolt's entry."""
SPARE_BYTES = 2 * MB
SPARE_RECORDS = 16
"""Each commit copies the last page, which has up to four records. The old copies are reused only
after some more commits."""
ASK_SECONDS = 6.0


class Demand(Struct):
    """The space and the request sizes that a restore's transactions need."""

    largest: Batch = field(default_factory=Batch)
    longest: Batch = field(default_factory=Batch)
    stored_bytes: int = 0

    def add(self, batch: Batch) -> None:
        self.largest = max(self.largest, batch, key=lambda candidate: candidate.size)
        self.longest = max(self.longest, batch, key=len)
        self.stored_bytes += sum(_stored(len(put.key) + len(put.value)) for put in batch.puts)
        self.stored_bytes += sum(_stored(len(key)) for key in batch.deletes)

    @property
    def growth_bytes(self) -> int:
        """A conservative estimate of how much the restore enlarges a database."""
        return self.stored_bytes * 11 // 10 + SPARE_RECORDS * self.largest.size + SPARE_BYTES

    @property
    def needed_bytes(self) -> int:
        """The growth if the transactions in flight time out, commit anyway, and are repeated."""
        return self.growth_bytes + min(self.stored_bytes, MAX_WINDOW_BYTES)


class Database(Struct, frozen=True, kw_only=True):
    status: EtcdStatus
    quota_bytes: int | None


def _stored(size: int) -> int:
    """The bytes that a record occupies on disk. bbolt stores at least two records together."""
    record = size + RECORD_BYTES
    together = max(2, PAGE_FILL_BYTES // record)
    pages = together * record // PAGE_BYTES + 1
    return pages * PAGE_BYTES // together


def refuse_alarms(status: EtcdStatus) -> None:
    """Raise Refused if etcd has an alarm, because etcd then rejects writes."""
    alarms = {alarm for _, alarm in status.alarms}
    if Alarm.CORRUPT in alarms:
        raise Refused(
            "restore-alarm",
            "etcd rejects writes, because a member's data is corrupt",
            "run `keel mesh status` and follow its hint, then retry the restore",
        )
    if alarms:
        raise Refused(
            "restore-alarm",
            "etcd rejects writes, because a database has reached its quota",
            "run `keel mesh etcd defrag`, then retry the restore",
        )


def require(host: Host, node: Node, demand: Demand) -> None:
    """Raise Refused if a member lacks space, or if etcd would reject one of the transactions."""
    host.console.waiting("Checking that every member has enough space for the restore")
    members = [member.address for member in host.etcd_at(LOCALHOST).members() if member.address]
    databases = in_parallel(lambda address: _database(host, node, address), members)
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    online = {node.address, *(member.address for member in reports)}
    for address, database in databases.items():  # before the transactions (K2)
        name = _name(node, address)
        if database is not None:
            _require_quota(name, database, demand.needed_bytes)
        elif address in online:  # All members have the same data.
            own = host.etcd_at(LOCALHOST).status()
            estimate = Database(status=own, quota_bytes=_announced_quota(node, address))
            _require_quota(name, estimate, demand.needed_bytes)
        else:
            host.console.say(f"Cannot query etcd on {name}, so the quota of {name} is not checked.")
    _require_reports(node, [one for one in databases if databases[one] and one not in online])
    _require_disks(host, node, reports, databases, demand.needed_bytes)
    _rehearse(host, demand.largest)
    if demand.longest is not demand.largest:
        _rehearse(host, demand.longest)


def _name(node: Node, address: IPv6Address) -> str:
    member = node.view.by_address(address)
    return member.display if member else str(address)


def _database(host: Host, node: Node, address: IPv6Address) -> Database | None:
    etcd = host.etcd_at(address)
    try:
        status = etcd.status(timeout_seconds=ASK_SECONDS)
    except EtcdError:
        return None
    try:
        return Database(status=status, quota_bytes=etcd.quota())
    except EtcdError:
        return Database(status=status, quota_bytes=_announced_quota(node, address))


def _announced_quota(node: Node, address: IPv6Address) -> int | None:
    member = node.view.by_address(address)
    quota_mb = quota_of(member) if member else None
    return quota_mb * MB if quota_mb else None


def _require_quota(name: str, database: Database, growth: int) -> None:
    """Free pages count as used, because they may be too scattered to hold a large value."""
    size, used = database.status.db_size_bytes, database.status.db_used_bytes
    quota = database.quota_bytes
    if quota is None or size + growth < quota:
        return
    needed_mb = (size + growth) // MB + 1
    if used + growth < quota:
        remedy = "run `keel mesh etcd defrag` to release unused space, then retry the restore"
    elif needed_mb <= MAX_QUOTA_MB:
        remedy = (
            f"set etcd.quota_mb to {min(MAX_QUOTA_MB, needed_mb * 5 // 4)} in the spec, and run"
            " `keel spec apply` on each member, one at a time. Then retry the restore"
        )
    else:
        remedy = "restore the snapshot in a new, empty cluster (see docs/recovery.md)"
    raise Refused(
        "restore-no-room",
        f"the restore needs a quota of {needed_mb} MB on {name}, but the quota is {quota // MB} MB."
        f" The current database takes {size // MB} MB, and the restored data is added to it",
        remedy,
    )


def _require_reports(node: Node, unreported: Collection[IPv6Address]) -> None:
    """These members' etcd would apply the writes, but the room on their disks is unknown (K3)."""
    for member in capable_others(node):
        if member.address in unreported:
            raise Refused(
                "restore-no-room",
                f"the restore needs disk space on {member.display}, which has not reported how much"
                " is free",
                f"retry the restore. If the error remains, run `keel mesh status` on"
                f" {member.display} and follow its hints",
            )


def _require_disks(
    host: Host,
    node: Node,
    reports: Mapping[Member, Measured],
    members: Collection[IPv6Address],
    growth: int,
) -> None:
    """Each write goes to etcd's log and to its database."""
    free = {member.address: report.free_bytes for member, report in reports.items()}
    free[node.address] = host.machine.free_bytes(host.paths.etcd_data.parent)
    for address in members:
        if address in free and free[address] < 2 * growth:
            name = _name(node, address)
            raise Refused(
                "restore-no-room",
                f"the restore needs {2 * growth // MB} MB of disk space on {name}, but only"
                f" {free[address] // MB} MB are free",
                f"free some space on {name} (see `df -h {host.paths.etcd_data.parent}`), then retry"
                " the restore",
            )


def _rehearse(host: Host, batch: Batch) -> None:
    """Have etcd check a transaction. Zeros replace the values, because etcd logs requests (K1)."""
    puts = [
        KeyValue(key=put.key, value=bytes(len(put.value)), lease=put.lease) for put in batch.puts
    ]
    try:
        if batch.only_missing:
            host.etcd_at(LOCALHOST).create_keys(puts, rehearse=True)
        else:
            host.etcd_at(LOCALHOST).rehearse_write(puts, batch.deletes)
    except EtcdError as error:
        if cause_of(error) is Cause.TOO_LARGE:
            first = one_line(printable(puts[0].key if puts else batch.deletes[0]))
            what = f"the key {first}" if len(batch) == 1 else f"{len(batch)} keys at once"
            problem = f"writing {what} needs a request of {batch.size} bytes, which etcd rejects"
            setting = f"ETCD_MAX_REQUEST_BYTES={(batch.size + OPERATION_BYTES) // MB * MB + MB}"
        elif cause_of(error) is Cause.TOO_MANY_OPERATIONS:
            problem = f"etcd does not accept {len(batch)} changes in one transaction"
            setting = "ETCD_MAX_TXN_OPS=128"
        else:
            raise
        raise Refused(
            "restore-too-large",
            problem,
            f"on every member, run `systemctl edit etcd`, add Environment={setting} under"
            " [Service], and run `keel mesh etcd restart`. Then retry the restore",
        ) from error
