"""Asks the members how far their logs go, and reads this node's log for the same question.

keel.mesh.etcd.local.fence_policy has the rule that these reports serve.

Invariants:
* A member reports from its disk. So it is a witness while it boots, and while its etcd is stopped.
* A member whose cluster has gone on without its writes reports no log.
* (R1) A member that has just responded may be the only witness. Before a start, a request to such
  a member is repeated after a timeout, unless the member's etcd answers in its place.
* (R2) The voter that asks may just have delivered the proof that this disk was restored. If etcd
  still waits for its first quorum, it is stopped before the answer. So the two never vote.
"""

from collections.abc import Collection
from contextlib import suppress

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcd.local import disk_counter, start_verdict, status as local_status
from keel.mesh.etcd.local.fence_policy import UNLIMITED, Entry, Log
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import LOG_END
from keel.mesh.node import store
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, attempts
from keel.ports.etcd import EtcdStatus
from keel.ports.local_etcd import DataProgress
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import EtcdError, PeerError
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey

ASK_SECONDS = 60.0  # A slow machine must first start its worker.


class AskLogEnd(Struct, frozen=True, kw_only=True):
    """The sender starts etcd with a log that ends at `end`."""

    member_id: EtcdMemberId
    end: int
    end_term: int | None = None

    def __post_init__(self) -> None:
        if not (0 <= self.member_id < 2**64 and 0 <= self.end < 2**64):
            raise ValueError("etcd's IDs and indexes must be unsigned 64-bit numbers")


class ReportedLog(Struct, frozen=True, kw_only=True):
    """What another member has reported."""

    key: SigningKey
    commit: int
    applied: int
    applied_term: int
    voters: tuple[EtcdMemberId, ...]


class Gap(Struct, frozen=True, kw_only=True):
    """A voter's log ended at `end` when the entries up to `commit` were committed."""

    member_id: EtcdMemberId
    end: int
    commit: int
    end_term: int | None = None


class LogReport(Struct, frozen=True, kw_only=True):
    """How far a member's log goes. A member without data has the ID 0."""

    member_id: EtcdMemberId = EtcdMemberId(0)
    commit: int = 0  # The entries up to this one are committed.
    end: int | None = None  # None on a leader
    end_term: int | None = None
    applied: int = 0  # the last entry in the database
    applied_term: int = 0  # 0 if it is not known
    voters: tuple[EtcdMemberId, ...] = ()
    witness: ReportedLog | None = None
    # Only the previous release reads the other fields.
    is_running: bool = False
    is_restored: bool = False
    earlier: tuple[Gap, ...] = ()
    later: tuple[EtcdMemberId, ...] = ()


def collect_before_start(
    host: Host, data: DataProgress, responding: Collection[Member], hanging: Collection[Member]
) -> dict[SigningKey, Log]:
    """Return the logs of the members that run (R1). A channel that hangs is not asked again."""
    logs = ask_etcds(host, data.cluster_id, hanging)
    for _ in attempts(host.clock, ASK_SECONDS, pause=1.0):
        found, slow = ask_channels(host, as_report(data), responding)
        failed = [member for member in responding if member.key not in found]
        logs |= found | ask_etcds(host, data.cluster_id, failed)
        responding = [member for member in slow if member.key not in logs]
        if not responding:
            break
        host.console.waiting(f"Waiting for the log of {list_names(responding)}")
    return logs


def ask_channels(
    host: Host, own: LogReport, members: Collection[Member]
) -> tuple[dict[SigningKey, Log], list[Member]]:
    """Return the logs of the members that respond, and the members that may respond later."""
    request = AskLogEnd(member_id=own.member_id, end=own.end or 0, end_term=own.end_term)
    requests, node = dict.fromkeys(members, request), store.require(host)
    replies = rpc.call_all(host, node, requests, LOG_END, LogReport, timeout_seconds=PROBE_SECONDS)
    logs = {
        member.key: as_log(report) if _is_of_one_cluster(report, own) else Log()
        for member, report in rpc.bodies(replies).items()
    }
    return logs, [member for member in members if _is_slow(replies[member])]


def _is_slow(reply: object) -> bool:
    """A refused connection has an error number."""
    if not isinstance(reply, PeerError) or reply.error_number:
        return False
    return reply.reason in (*rule_names.NO_RESPONSE, rule_names.CHANNEL_BUSY)


def _is_of_one_cluster(one: LogReport, other: LogReport) -> bool:
    """A reset gives every member a new ID, so the data of an earlier cluster shares none."""
    return not {one.member_id, *one.voters}.isdisjoint({other.member_id, *other.voters})


def as_log(report: LogReport) -> Log:
    told = report.witness
    if told and set(told.voters).isdisjoint(report.voters):
        told = None  # The previous release remembers its witness across a reset.
    return Log(
        end=Entry(index=UNLIMITED if report.end is None else report.end, term=report.end_term),
        committed=_committed(report),
        passed_on=(told.key, _committed(told)) if told else None,
    )


def _committed(report: LogReport | ReportedLog) -> Entry:
    """etcd writes its database every second, so the term of its last entry is that of `commit`."""
    return Entry(index=report.commit, term=report.applied_term or None)


def statuses(host: Host, members: Collection[Member]) -> dict[Member, EtcdStatus]:
    """Return the status of each etcd that responds. This needs no channel."""

    def ask(member: Member) -> EtcdStatus | None:
        with suppress(EtcdError):
            return host.etcd_at(member.address).status(timeout_seconds=PROBE_SECONDS)
        return None

    return {member: status for member, status in in_parallel(ask, members).items() if status}


def ask_etcds(host: Host, cluster_id: int, members: Collection[Member]) -> dict[SigningKey, Log]:
    return {one.key: _log_of(etcd, cluster_id) for one, etcd in statuses(host, members).items()}


def _log_of(status: EtcdStatus, cluster_id: int) -> Log:
    if status.cluster_id != cluster_id:
        return Log()
    committed = Entry(index=status.raft_index)
    if status.leader == status.member_id:
        return Log(end=Entry(index=UNLIMITED, term=status.raft_term), committed=committed)
    return Log(end=committed, committed=committed)


def ask_worker(host: Host) -> LogReport:
    """The channel cannot read etcd's data."""
    return codec.loads(LogReport, host.worker(WorkerRequest.LOG_END), max_bytes=MAX_ANSWER_BYTES)


def report_from_disk(host: Host) -> LogReport:
    """The worker's part. A disk that is not mounted is an error, which withdraws no entry."""
    host.files.require_mounted(host.paths.etcd_data.parent)
    data, unit = host.overlay.data_progress(), host.units.state(ETCD_UNIT)
    verdict = start_verdict.load(host, unit)
    if data is None or (verdict and verdict.rule == rule_names.START_DIVERGED):
        return LogReport()
    is_running = bool(unit.main_pid)
    is_restored = disk_counter.is_restored(host, store.load(host))
    if is_restored and is_running and _waits_for_quorum(host):
        # The voter that asks must not find this etcd running (R2).
        host.console.say("etcd: stopping etcd, because this disk was restored")
        host.units.stop(ETCD_UNIT)
        is_running = False
    return replace(as_report(data), is_running=is_running, is_restored=is_restored)


def as_report(data: DataProgress) -> LogReport:
    return LogReport(
        member_id=EtcdMemberId(data.member_id),
        commit=data.applied,
        end=data.end,
        end_term=data.end_term,
        applied=data.applied,
        applied_term=data.term,
        voters=tuple(map(EtcdMemberId, data.voters)),
    )


def _waits_for_quorum(host: Host) -> bool:
    """One failed request proves nothing, and the quorum may need an etcd that serves."""
    local = local_status.ask_patiently(host)
    return local.status is None and not local.requires_auth
