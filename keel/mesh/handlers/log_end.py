"""Answers a voter that starts etcd, and asks how far this node's log goes.

A voter of the previous release has no fence. It starts only in its turn, which it takes from the
order in which such voters have asked. The queue serves only that release, to which a disk may also
have gone back.
"""

import threading
from contextlib import suppress

from msgspec import Struct

from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.local import fence, log_reports, status as local_status
from keel.mesh.etcd.local.fence_policy import Entry
from keel.mesh.etcd.local.log_reports import AskLogEnd, Gap, LogReport, ReportedLog
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.node import own_machine, store
from keel.ports import Host
from keel.results.errors import KeelError
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId

TURN_SECONDS = 120.0  # A voter that neither runs nor asks again loses its turn.
MAX_QUEUED = 64  # A member that is replaced returns with another ID.

_QUEUE_LOCK = threading.Lock()  # The channel serves each request in a thread.


class QueuedStart(Struct, frozen=True, kw_only=True):
    gap: Gap
    asked_at: float  # by the monotonic clock


class Queue(Struct, frozen=True, kw_only=True):
    turns: tuple[QueuedStart, ...] = ()  # the earliest first


def answer(request: Request) -> LogReport:
    host, asked = request.host, request.body
    end = Entry(index=asked.end, term=asked.end_term)
    fence.note_end(host, request.member.key, end)
    report = _own_log(request)
    if end.includes(log_reports.as_log(report).committed):
        own_machine.refuse_request(host, request.node)  # A copy would withdraw the original's log.
    if (own := fence.load(host)) and (newest := own.known.newest()):
        key, entry = newest
        witness = ReportedLog(
            key=key,
            commit=entry.index,
            applied=entry.index,
            applied_term=entry.term or 0,
            voters=report.voters,
        )
        report = replace(report, witness=witness)
    return _with_turn(host, asked, report)


def _own_log(request: Request) -> LogReport:
    """A running etcd has the newest commit index, but only the disk has the terms."""
    host = request.host
    # An etcd that waits for its first quorum would keep the request waiting too.
    is_starting = fence.load(host) and fence.awaits_leader(host)
    status = None if is_starting else local_status.status(host)
    if status is None:
        return log_reports.ask_worker(host)
    disk = LogReport()
    with suppress(KeelError):
        disk = log_reports.ask_worker(host)
    etcd = host.etcd_at(request.node.address)
    listed = etcd.peer_port_members(timeout_seconds=PROBE_SECONDS)
    leads = status.leader == status.member_id
    return replace(
        disk,
        member_id=EtcdMemberId(status.member_id),
        commit=status.raft_index,
        end=None if leads else max(disk.end or 0, status.raft_index),
        end_term=status.raft_term if leads else disk.end_term,
        voters=tuple(EtcdMemberId(member.id) for member in listed if not member.learner),
        is_running=True,
    )


def _with_turn(host: Host, asked: AskLogEnd, report: LogReport) -> LogReport:
    """Queue the sender. A voter whose gap is unchanged keeps its turn."""
    is_outdated = asked.end_term is not None and asked.end_term < report.applied_term
    end = min(asked.end, report.applied - 1) if is_outdated else asked.end
    gap = Gap(member_id=asked.member_id, end=end, commit=report.commit, end_term=asked.end_term)
    new = QueuedStart(gap=gap, asked_at=host.clock.monotonic())
    with _QUEUE_LOCK:
        queue = store.load_optional(host, Queue, host.paths.start_queue) or Queue()
        turns = [turn for turn in queue.turns if new.asked_at - turn.asked_at < TURN_SECONDS]
        if any(turn.gap == gap for turn in turns):
            turns = [new if turn.gap == gap else turn for turn in turns]
        else:
            turns = [*(one for one in turns if one.gap.member_id != gap.member_id), new]
        turns = turns[-MAX_QUEUED:]
        store.save_optional(host, host.paths.start_queue, Queue(turns=tuple(turns)))
    gaps = tuple(turn.gap for turn in turns)
    place = gaps.index(gap)
    later = tuple(one.member_id for one in gaps[place + 1 :])
    return replace(report, earlier=gaps[:place], later=later)
