"""The disk's age (`lived` on disk and on the wire): a count of its hours and of etcd's starts.

Peers remember the count, so a disk that was restored or copied shows a lower one than they do.
With the count, the tend notes the machine and etcd's member ID, which the start guard compares too.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from keel.errors import KeelError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster import reset_record
from keel.mesh.etcd.local import machine_check, start_guard, status as local_status
from keel.mesh.etcdmsg import PROBE, PROBE_SECONDS, Probe, ProbeAnswer
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import clone_watch, self_record, store
from keel.mesh.node.store import Node, others
from keel.outcome import StepResult, done, nothing
from keel.ports import Deadline, Host
from keel.ports.etcd import EtcdStatus
from keel.record_types import replace
from keel.unit_names import SYNC_UNIT

COUNT_SECONDS = 3600.0
ASK_SECONDS = 60.0
PAUSE_SECONDS = 2.0


def count_disk_age(state: State) -> StepResult:
    """The tend's step. It counts only while etcd serves, that is, after the guard has compared."""
    host, node = state.host, state.node
    start = loaded.invocation if (loaded := start_guard.loaded_settings(host)) else ""
    # A copy that takes over after this machine has stopped must show a lower count.
    outruns_copy = (
        clone_watch.is_cloned(host, node)
        and node.published_age <= files.load_disk_age(host).counter
    )
    counted = _counted_lately(host, start) and not outruns_copy
    lacks_id = state.cluster.stage is Stage.FORMED and state.cluster.member_id is None
    if counted and _is_published(host, node) and not lacks_id:
        return nothing("counted within the hour")
    status = local_status.status(host)
    if status is None or not (status.leader or outruns_copy):
        return nothing("etcd has no leader here")
    with store.locked(host):
        _note_member_id(host, status)
        age = files.load_disk_age(host)
        if not counted:
            age = replace(age, counter=age.counter + 1, machine=machine_check.identify(host))
            files.save_disk_age(host, age)
            # `start` as read above: a start since then has yet to be counted
            stamp = f"{host.clock.monotonic():.0f} {start}".encode()
            store.save_hint(host, host.paths.disk_age_counted, stamp)
        node = self_record.refresh(host, state.spec, store.require(host), lived=age.counter)
    if not _is_published(host, node):
        text = f"counted {age.counter}; told once the others were asked what is new"
        return done(text, is_open=True)
    return nothing(f"counted {age.counter}")


def _note_member_id(host: Host, status: EtcdStatus) -> None:
    """Hold the lock. etcd chooses the ID of a member that is added, so keel cannot compute it."""
    cluster = files.load_cluster(host)
    is_own = cluster.stage is Stage.FORMED and status.cluster_id == cluster.cluster_id
    if is_own and cluster.member_id is None:
        host.save(host.paths.etcd_cluster, replace(cluster, member_id=status.member_id))


def ask_remembered_age(host: Host, *, patient: bool = True) -> int | None:
    """The guard's PeerChecks.remembered_age. Refused if a reset replaced this node's cluster."""
    node = store.require(host)
    peers = others(node)
    deadline = Deadline.after(host.clock, ASK_SECONDS)
    while peers and not deadline.passed(host.clock):
        probe, seconds = Probe(of_me=True), min(PROBE_SECONDS, deadline.remaining(host.clock))
        answers = rpc.poll(host, node, peers, probe, PROBE, ProbeAnswer, timeout_seconds=seconds)
        if answers:
            if host.files.exists(host.paths.catching_up):  # any member may know of a reset
                with contextlib.suppress(KeelError):
                    host.units.start(SYNC_UNIT)
            _refuse_ended(State(host), answers.values())
            return max(self_record.disk_age_in(node, got.newest_of_you) for got in answers.values())
        if not patient:
            break
        host.clock.sleep(PAUSE_SECONDS)
    return None


def _refuse_ended(state: State, answers: Iterable[ProbeAnswer]) -> None:
    own = state.cluster
    if reset_record.has_ended(state) or any(
        peer.stage is Stage.FORMED and peer.formation != own.formation and peer.epoch > own.epoch
        for peer in answers
    ):
        raise Refused(
            "start-cluster-ended",
            "the cluster was reset without this member, as others say",
            "nothing: the next sync learns of the reset, and the timer brings this node in again",
        )


def _is_published(host: Host, node: Node) -> bool:
    """Whether the self record has the count. A node that is catching up signs none."""
    return node.me is None or node.published_age >= files.load_disk_age(host).counter


def _counted_lately(host: Host, start: str) -> bool:
    """Whether this start of etcd was counted, within the hour; /run forgets with the boot."""
    raw = host.files.read(host.paths.disk_age_counted) or b""
    stamp, _, counted = raw.decode(errors="replace").partition(" ")
    age = host.clock.monotonic() - float(stamp) if stamp.isdecimal() else -1.0
    return counted == start and 0 <= age < COUNT_SECONDS
