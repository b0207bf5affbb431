"""Finds what would stop a restore halfway. These checks change no key.

etcd keeps the old values until its next compaction, so every member needs room for all writes on
top of its present database. etcd does not publish its limits for one request, so the largest
transactions are sent to it in a form that it checks but does not execute.
"""

from collections.abc import Iterable
from ipaddress import IPv6Address

from msgspec import Struct, field

from keel.errors import EtcdError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup.compare import one_line, printable
from keel.mesh.etcd.backup.restore_writes import OPERATION_BYTES, Batch
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.errors import Cause, alarm_in, cause_of
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.node.store import Node
from keel.parallel import in_parallel
from keel.ports import Host
from keel.ports.etcd import Alarm, EtcdStatus, KeyValue
from keel.spec.model import MAX_QUOTA_MB
from keel.types import LOCALHOST

MB = 1 << 20
PAGE_BYTES = 4096
PAGE_FILL_BYTES = 3600  # etcd fills a page to 90 %
RECORD_BYTES = 72
"""What etcd stores with each key and value: revisions, a lease, and bbolt's entry."""
SPARE_BYTES = 2 * MB
SPARE_RECORDS = 16
"""Each commit copies the last page, which has up to four records. The old copies are reused only
after some more commits."""
ASK_SECONDS = 6.0


class Demand(Struct):
    """What a restore's transactions need of etcd."""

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
        """An estimate, on the safe side, of how much a database grows."""
        return self.stored_bytes * 11 // 10 + SPARE_RECORDS * self.largest.size + SPARE_BYTES


class Database(Struct, frozen=True, kw_only=True):
    status: EtcdStatus
    quota_bytes: int | None


def _stored(size: int) -> int:
    """A record's share of its pages. bbolt keeps at least two records together."""
    record = size + RECORD_BYTES
    together = max(2, PAGE_FILL_BYTES // record)
    pages = together * record // PAGE_BYTES + 1
    return pages * PAGE_BYTES // together


def refuse_alarms(status: EtcdStatus) -> None:
    """During an alarm etcd takes no writes."""
    alarms = {alarm for _, alarm in filter(None, map(alarm_in, status.errors))}
    if Alarm.CORRUPT in alarms:
        raise Refused(
            "restore-alarm",
            "etcd takes no writes, because a member's data is corrupt",
            "`keel mesh etcd status` names the member and the fix; then run this again",
        )
    if alarms:
        raise Refused(
            "restore-alarm",
            "etcd takes no writes, because a database has reached its quota",
            "run `keel mesh etcd defrag`, then run this again",
        )


def require(host: Host, node: Node, demand: Demand) -> None:
    """Refused if a member lacks the room, or if etcd would reject one of the transactions."""
    host.console.waiting("checking that every member has room for the restore")
    members = [member.address for member in host.etcd_at(LOCALHOST).members() if member.address]
    # first the quota: a request that exceeds it raises etcd's alarm, even if it is not executed
    databases = in_parallel(lambda address: _database(host, address), members)
    for address, database in databases.items():
        if database is None:
            host.console.say(f"{_name(node, address)} does not answer; its quota is not checked")
        else:
            _require_quota(_name(node, address), database, demand.growth_bytes)
    _require_disks(host, node, databases, demand.growth_bytes)
    _rehearse(host, demand.largest)
    if demand.longest is not demand.largest:
        _rehearse(host, demand.longest)


def _name(node: Node, address: IPv6Address) -> str:
    member = node.view.by_address(address)
    return member.display if member else str(address)


def _database(host: Host, address: IPv6Address) -> Database | None:
    etcd = host.etcd_at(address)
    try:
        return Database(status=etcd.status(timeout_seconds=ASK_SECONDS), quota_bytes=etcd.quota())
    except EtcdError:
        return None


def _require_quota(name: str, database: Database, growth: int) -> None:
    """Free pages count as used: they may be too scattered for a large value."""
    size, used = database.status.db_size_bytes, database.status.db_used_bytes
    quota = database.quota_bytes
    if quota is None or size + growth < quota:
        return
    needed_mb = (size + growth) // MB + 1
    if used + growth < quota:
        remedy = "run `keel mesh etcd defrag` to release the free space, then run this again"
    elif needed_mb <= MAX_QUOTA_MB:
        remedy = (
            f"set etcd.quota_mb to {min(MAX_QUOTA_MB, needed_mb * 5 // 4)} in every member's spec"
            " and run `keel spec apply` there, then run this again"
        )
    else:
        remedy = "restore the snapshot on a new, empty cluster; see docs/restore.md"
    raise Refused(
        "restore-no-room",
        f"the restore needs a quota of {needed_mb} MB on {name}, and the quota is {quota // MB} MB:"
        f" etcd keeps its present {size // MB} MB beside the restored data",
        remedy,
    )


def _require_disks(host: Host, node: Node, members: Iterable[IPv6Address], growth: int) -> None:
    """Each write goes to etcd's log and to its database. A member whose keel does not answer is
    not checked."""
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    free = {member.address: report.free_bytes for member, report in reports.items()}
    free[node.address] = host.machine.free_bytes(host.paths.etcd_data.parent)
    for address in members:
        if address in free and free[address] < 2 * growth:
            raise Refused(
                "restore-no-room",
                f"the restore needs {2 * growth // MB} MB of disk on {_name(node, address)}, and"
                f" {free[address] // MB} MB are free",
                f"free some space there (`df -h {host.paths.etcd_data.parent}`), then run this"
                " again",
            )


def _rehearse(host: Host, batch: Batch) -> None:
    """The values are replaced by zeros, because the request is stored in etcd's log."""
    puts = [
        KeyValue(key=put.key, value=bytes(len(put.value)), lease=put.lease) for put in batch.puts
    ]
    try:
        host.etcd_at(LOCALHOST).rehearse_write(puts, batch.deletes)
    except EtcdError as error:
        if cause_of(error) is Cause.TOO_LARGE:
            first = one_line(printable(puts[0].key if puts else batch.deletes[0]))
            what = f"the key {first}" if len(batch) == 1 else f"{len(batch)} keys at once"
            problem = f"writing {what} takes {batch.size} bytes, more than etcd accepts"
            setting = f"ETCD_MAX_REQUEST_BYTES={(batch.size + OPERATION_BYTES) // MB * MB + MB}"
        elif cause_of(error) is Cause.TOO_MANY_OPERATIONS:
            problem = f"etcd does not accept {len(batch)} changes in one transaction"
            setting = "ETCD_MAX_TXN_OPS=128"
        else:
            raise
        raise Refused(
            "restore-too-large",
            problem,
            f"on every member, add Environment={setting} under [Service] with `systemctl edit etcd`"
            " and run `keel mesh etcd restart`; then run this again",
        ) from error
