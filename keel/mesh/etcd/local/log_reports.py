"""Asks the members how far their logs go before etcd starts, and answers that question.

keel.mesh.etcd.local.start_order has the rule that these reports serve.

Invariants:
* (R1) A commit index is read before the logs that are compared with it. Otherwise the writes in
  between would look like entries that a voter lacks.
* A member reports from its disk unless its etcd has a leader. So a member is a witness while it
  boots, and while its etcd is stopped.
* The guard asks after all of its other checks. So the witness queues no voter that cannot start.
* (R2) A member that has just responded may be the only witness. A request to such a member is
  repeated after a timeout. If the member cannot answer at all, its etcd is asked instead.
* (R3) The voter that asks may just have delivered the proof that this disk was restored. If etcd
  still waits for its first quorum, it is stopped before the answer. So the two never vote.
"""

import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcd.local import disk_age, start_order, status as local_status, witness_memory
from keel.mesh.etcd.local.start_order import AskLogEnd, Gap, LogReport, Turn
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.etcdstate.learnerlog import EtcdHealth
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import LOG_END
from keel.mesh.node import store
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, attempts
from keel.ports.etcd import EtcdApi
from keel.ports.local_etcd import DataProgress
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import EtcdError, KeelError, PeerError, Refused
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, SigningKey

ASK_SECONDS = 60.0  # A slow machine must first start its worker.
MAX_QUEUED = 64  # A member that is replaced returns with another ID.

Responding = Mapping[Member, EtcdHealth | None]
"""The members that can run etcd and were not silent, with the status that each has reported."""

_QUEUE_LOCK = threading.Lock()  # The channel serves each request in a thread.


class Queue(Struct, frozen=True, kw_only=True):
    """The voters that have asked this node, the earliest first."""

    turns: tuple[Turn, ...] = ()


def refuse_out_of_turn(
    host: Host, data: DataProgress, responding: Responding, hanging: Collection[Member]
) -> None:
    """Raise Refused if this voter could complete a quorum that lacks a committed entry."""
    asked = [member for member in responding if member.speaks(LOG_END)]
    responding = {**dict.fromkeys(hanging), **responding}
    if _proves_no_gap(data, responding.values()):
        return
    own = AskLogEnd(member_id=EtcdMemberId(data.member_id), end=data.end, end_term=data.end_term)
    reports = _collect(host, _ask_members(host, own, asked), responding)
    by_id = {report.member_id: report for report in reports.values()}
    by_id[own.member_id] = _own_report(host, own)
    for key, witness in _witnesses(host, data, reports, by_id.values()):
        if earlier := start_order.find_earlier(own, witness, by_id):
            names = list_names(one for one in reports if reports[one].member_id in earlier)
            raise _out_of_turn(store.require(host).name_of(key), names or "another voter")


def _proves_no_gap(data: DataProgress, healths: Collection[EtcdHealth | None]) -> bool:
    """Whether the probes show that this voter, or most voters, have every committed entry."""
    serving = [one for one in healths if one and one.leader]
    if not serving or len(serving) < len(healths):
        return False
    commit = max(one.commit for one in serving)
    complete = [one for one in serving if one.commit == commit and not one.learner]
    voters = {*data.voters, *(one.member_id for one in serving if not one.learner)}
    return commit <= data.applied or is_majority(len(complete), of=len(voters))


def _witnesses(
    host: Host,
    data: DataProgress,
    reports: Mapping[Member, LogReport],
    with_own: Collection[LogReport],
) -> Iterator[tuple[SigningKey, LogReport]]:
    """Yield the responding witness, and then the silent ones that have had later entries."""
    commit = 0
    # A member that lists other voters may have the data of a cluster from before a reset.
    if related := [
        m for m, one in reports.items() if data.member_id in one.voters or not one.voters
    ]:
        member = max(related, key=lambda member: (reports[member].commit, member.address))
        newest = reports[member]
        if not newest.voters:
            is_asked = any(one.earlier for one in with_own)
            newest = _in_place_of_queue(host, member, reports, is_asked=is_asked)
        if start_order.useful_end(data.end, data.end_term, newest) < newest.commit:
            witness_memory.save(host, member.key, newest)
        commit = newest.commit
        yield member.key, newest
    responding = {member.key for member in reports} | {store.require(host).key}
    for told in filter(None, (one.witness for one in with_own)):
        is_of_this_cluster = set(told.voters) == set(data.voters)
        if is_of_this_cluster and told.commit > commit and told.key not in responding:
            yield told.key, told.as_report()


def _own_report(host: Host, own: AskLogEnd) -> LogReport:
    turns = start_order.current(_load_queue(host), host.clock.monotonic())
    return LogReport(
        member_id=own.member_id,
        end=own.end,
        end_term=own.end_term,
        earlier=tuple(turn.gap for turn in turns),
        witness=witness_memory.load(host),
    )


def _load_queue(host: Host) -> tuple[Turn, ...]:
    return (store.load_optional(host, Queue, host.paths.start_queue) or Queue()).turns


def _out_of_turn(witness: str, earlier: str) -> Refused:
    return Refused(
        "start-behind",
        f"cannot start etcd yet: most voters lack writes that {witness} has, as after a"
        f" restore. This node waits until {earlier} has these writes again",
        f"etcd starts automatically once etcd runs on {witness} and {earlier}. If that takes more"
        f" than a few minutes, run `keel mesh status` there. If etcd cannot run on {earlier},"
        f" switch that machine off. Keep {witness} running",
    )


def _collect(
    host: Host, answers: Mapping[Member, LogReport], responding: Responding
) -> dict[Member, LogReport]:
    """Return the reports of the members that have data."""
    missing = [member for member in responding if member not in answers]
    from_etcd = in_parallel(lambda one: _ask_etcd(host, one, responding[one]), missing)
    reports = {}
    for member, health in responding.items():
        report = answers.get(member) or from_etcd[member]
        if report.member_id:
            # The commit index of the probe was read before all logs (R1).
            reports[member] = replace(report, commit=health.commit) if health else report
    return reports


def _ask_members(
    host: Host, own: AskLogEnd, members: Collection[Member]
) -> dict[Member, LogReport]:
    answers: dict[Member, LogReport] = {}
    for _ in attempts(host.clock, ASK_SECONDS, pause=1.0):
        requests = dict.fromkeys(members, own)
        replies = rpc.call_all(host, store.require(host), requests, LOG_END, LogReport)
        answers |= rpc.bodies(replies)
        members = [member for member, reply in replies.items() if _may_answer_later(reply)]
        if not members:
            break
        host.console.waiting(f"Waiting for the log of {list_names(members)}")
    return answers


def _may_answer_later(reply: object) -> bool:
    """A refused connection has an error number (R2)."""
    if not isinstance(reply, PeerError) or reply.error_number:
        return False
    return reply.reason in (*rule_names.NO_RESPONSE, rule_names.CHANNEL_BUSY)


def _ask_etcd(host: Host, member: Member, health: EtcdHealth | None) -> LogReport:
    """Describe a member of the previous release, or one whose channel refuses or hangs."""
    if health is not None:
        return LogReport(member_id=health.member_id, commit=health.commit, is_running=True)
    try:
        status = host.etcd_at(member.address).status(timeout_seconds=PROBE_SECONDS)
    except EtcdError:
        return LogReport()
    member_id = EtcdMemberId(status.member_id)
    return LogReport(member_id=member_id, commit=status.raft_index, is_running=True)


def _in_place_of_queue(
    host: Host, witness: Member, reports: Mapping[Member, LogReport], *, is_asked: bool
) -> LogReport:
    """Complete the report of a witness that keeps no queue. The lower address goes first.

    `is_asked` says that another member's queue has a voter, which may be silent now.
    """
    newest, me = reports[witness], store.require(host).address
    behind = {
        member: Gap(member_id=report.member_id, end=report.end, commit=newest.commit)
        for member, report in reports.items()
        if report.end is not None and report.end < newest.commit
    }
    if behind or is_asked:
        with suppress(EtcdError):
            newest = replace(newest, voters=_voters(host.etcd_at(witness.address)))
    return replace(
        newest,
        earlier=tuple(gap for one, gap in behind.items() if one.address < me),
        later=tuple(gap.member_id for one, gap in behind.items() if one.address > me),
    )


def answer(request: Request) -> LogReport:
    """Report this node's log, and queue the sender."""
    host, asked = request.host, request.body
    report = _report_own(host, request)
    end = start_order.useful_end(asked.end, asked.end_term, report)
    gap = Gap(member_id=asked.member_id, end=end, commit=report.commit, end_term=asked.end_term)
    with _QUEUE_LOCK:
        new = Turn(gap=gap, asked_at=host.clock.monotonic())
        turns = start_order.queued(_load_queue(host), new)[-MAX_QUEUED:]
        store.save_optional(host, host.paths.start_queue, Queue(turns=turns))
    gaps = tuple(turn.gap for turn in turns)
    place = gaps.index(gap)
    later = tuple(one.member_id for one in gaps[place + 1 :])
    return replace(report, earlier=gaps[:place], later=later, witness=witness_memory.load(host))


def _report_own(host: Host, request: Request) -> LogReport:
    status = local_status.status(host)
    if status is None:
        return _ask_worker(host)
    serving = LogReport(
        member_id=EtcdMemberId(status.member_id),
        commit=status.raft_index,
        # A new leader has every committed entry, although its commit index may not show that yet.
        end=status.raft_index if status.leader not in (0, status.member_id) else None,
        voters=_voters(host.etcd_at(request.node.address)),
        is_running=True,
    )
    if not status.leader:  # Without a leader, the log may go beyond the commit index for good.
        with suppress(KeelError):
            disk = _ask_worker(host)
            return replace(
                serving,
                end=max(disk.end or 0, serving.commit),
                end_term=disk.end_term,
                applied=disk.applied,
                applied_term=disk.applied_term,
            )
    return serving


def _ask_worker(host: Host) -> LogReport:
    return codec.loads(LogReport, host.worker(WorkerRequest.LOG_END), max_bytes=MAX_ANSWER_BYTES)


def _voters(etcd: EtcdApi) -> tuple[EtcdMemberId, ...]:
    listed = etcd.peer_port_members(timeout_seconds=PROBE_SECONDS)
    return tuple(EtcdMemberId(member.id) for member in listed if not member.learner)


def report_from_disk(host: Host) -> LogReport:
    """The worker's part of the answer, because the channel cannot read etcd's data."""
    data = host.overlay.data_progress()
    if data is None:
        return LogReport()
    is_running = bool(host.units.state(ETCD_UNIT).main_pid)
    is_restored = disk_age.is_restored(host, store.load(host))
    if is_restored and is_running and _waits_for_quorum(host):
        # The voter that asks must not find this etcd running (R3).
        host.console.say("etcd: stopping etcd, because this disk was restored")
        host.units.stop(ETCD_UNIT)
        is_running = False
    return LogReport(
        member_id=EtcdMemberId(data.member_id),
        commit=data.applied,
        end=data.end,
        end_term=data.end_term,
        applied=data.applied,
        applied_term=data.term,
        voters=tuple(map(EtcdMemberId, data.voters)),
        is_running=is_running,
        is_restored=is_restored,
    )


def _waits_for_quorum(host: Host) -> bool:
    """One failed request proves nothing, and the quorum may need an etcd that serves."""
    local = local_status.ask_patiently(host)
    return local.status is None and not local.requires_auth
