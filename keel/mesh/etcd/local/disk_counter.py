"""The disk counter: a count that rises while a member's etcd serves.

A member whose disk was restored has forgotten writes that it acknowledged, and must not vote. The
other members remember each member's count, so a restored or copied disk shows a lower count than
they do. The state and the messages call the count `lived`.

etcd's data may be on a disk of its own, which can be restored alone. So the data's marker has the
count too, and cluster.json remembers the marker's count.

Invariants:
* The count only rises: by one after a start of etcd, by one each hour, and by a jump when the
  member abandons its data. While this node has a clone, each pass counts too.
* Except for that jump, the count rises only while etcd is running, and never on a disk that is
  known to be restored. etcd must also have a leader, and the roster must have caught up after a
  boot, unless this node has a clone that must fall behind.
* The count is on disk before it is published. Otherwise a crash could leave the other members with
  a higher count, and the disk would look restored.
* A remembered count is accepted only from a self record that this node has signed.
* (A1) A member that abandons its data, in a replacement or a reset, raises its count above every
  earlier count.
* `is_restored` is the only comparison. The proof stays in this node's roster or in the marker, so
  the answer does not depend on which members respond.
* (A2) The marker gets a count before cluster.json does, and is read after cluster.json. So neither
  a crash nor a concurrent count makes current data look restored.
"""

from __future__ import annotations

from contextlib import suppress

from keel.mesh.etcd.local import in_use, status as local_status, work
from keel.mesh.etcdstate import Stage, files, lost_records, matches
from keel.mesh.etcdstate.state import State
from keel.mesh.node import catch_up, clone_watch, own_machine, self_record, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.results.errors import DiskTrouble
from keel.results.outcome import StepResult, done, nothing
from keel.values.record_types import replace
from keel.values.types import LOCALHOST

COUNT_SECONDS = 3600.0


def is_restored(host: Host, node: Node | None, remembered: int = 0) -> bool:
    """Whether keel's state or etcd's data is known to be an old copy. `remembered` is a count that
    a member has just reported, and that the roster may still lack."""
    return _has_old_state(host, node, remembered) or _has_old_data(host)


def _has_old_state(host: Host, node: Node | None, remembered: int = 0) -> bool:
    published = node.published_count if node else 0
    return max(published, remembered) > files.load_disk_counter(host).counter


def _note_lost_records(host: Host, node: Node) -> None:
    """Record that a restored signer's ledger may lack certificates. The caller holds the lock."""
    if _has_old_state(host, node) and State(host, node).authority is not None:
        lost_records.note(host)


def _has_old_data(host: Host) -> bool:
    """The data may also be from before a replacement or a reset. An old marker has no count."""
    cluster = files.load_cluster(host)  # The marker must be read after cluster.json (A2).
    marker = files.load_marker(host)
    if marker and marker.is_restored and matches(marker, cluster):
        return True
    if marker is None or cluster.stage is not Stage.FORMED:
        return False  # Other rules refuse such data, or move it aside.
    return (marker.attempt, marker.data_age or 0) < (cluster.attempt, cluster.data_age or 0)


def note_old_data(host: Host) -> None:
    """Keep another proof of a restore. It is in the marker, and so goes with the data."""
    if marker := files.load_marker(host):
        with suppress(DiskTrouble):  # The caller finds the proof again.
            host.save(host.paths.etcd_marker, replace(marker, is_restored=True))


def count_disk_counter(state: State) -> StepResult:
    """Raise and publish the count if that is due. A step of the tend.

    The step also saves the machine's identity and etcd's member ID, which the guard compares too.
    """
    host, node = state.host, state.node
    if is_restored(host, node):
        with store.locked(host):
            _note_lost_records(host, node)
        return nothing("a restored disk is not counted")
    start = loaded.invocation if (loaded := in_use.loaded_settings(host)) else ""
    # A copy that takes over after this machine has stopped must show a lower count.
    has_clone = clone_watch.is_cloned(host, node)
    counted = _counted_lately(host, start) and not has_clone
    if counted and _is_published(host, node) and not _lacks_notes(state):
        return nothing("the disk counter was counted less than an hour ago")
    status = local_status.status(host)
    if status is None or not (status.leader or has_clone):
        return nothing("the disk counter is not counted while this node's etcd is not serving")
    if catch_up.is_behind(host) and not has_clone:
        return done("the disk counter is counted after this node's next sync", is_open=True)
    with store.locked(host):
        _note_member_id(host, status)
        stored = files.load_disk_counter(host)
        if not counted:
            stored = replace(stored, counter=stored.counter + 1, machine=own_machine.identify(host))
            files.save_disk_counter(host, stored)
            # `start` was read above, so a start of etcd since then is counted by the next pass.
            stamp = f"{host.clock.monotonic():.0f} {start}".encode()
            store.save_optional(host, host.paths.disk_counted, stamp)
        node = self_record.refresh(host, state.spec, store.require(host), lived=stored.counter)
    _mark_data(host, status, stored.counter)
    if not _is_published(host, node):
        return done("the new disk counter is published after this node's next sync", is_open=True)
    return nothing("the disk counter is up to date")


def jump_ahead(host: Host, node: Node) -> None:
    """Raise the count above any that a member may remember (A1). The caller holds the lock.

    An offline member may later prove that this disk was once restored. The new count is at
    least the time in seconds, and no count rises that fast.
    """
    _note_lost_records(host, node)
    stored = files.load_disk_counter(host)
    counter = max(stored.counter, node.published_count, int(host.clock.now().timestamp()))
    # A disk counter without cluster.json would look as if that file had been lost.
    host.save(host.paths.etcd_cluster, files.load_cluster(host))
    files.save_disk_counter(host, replace(stored, counter=counter))


def _lacks_notes(state: State) -> bool:
    """Whether cluster.json still lacks the member ID, or the present count of the data."""
    cluster = state.cluster
    is_marked = cluster.data_age == files.load_disk_counter(state.host).counter
    return cluster.stage is Stage.FORMED and (cluster.member_id is None or not is_marked)


def _mark_data(host: Host, status: EtcdStatus, count: int) -> None:
    """Write the count into the data's marker, and then into cluster.json (A2).

    A write to a disk that hangs would stop the pass before its alerts. So etcd must first complete
    a write there, and the lock is not held meanwhile.
    """
    cluster, marker = files.load_cluster(host), files.load_marker(host)
    if marker is None or not matches(marker, cluster) or cluster.data_age == count:
        return
    if status.learner or not work.is_working(host.etcd_at(LOCALHOST), status.applied_index):
        return
    host.save(host.paths.etcd_marker, replace(marker, data_age=count))
    with store.locked(host):
        cluster = files.load_cluster(host)
        if matches(marker, cluster):
            host.save(host.paths.etcd_cluster, replace(cluster, data_age=count))


def _note_member_id(host: Host, status: EtcdStatus) -> None:
    """Save this node's member ID, which etcd chose when it added the node. Needs the lock."""
    cluster = files.load_cluster(host)
    is_own = cluster.stage is Stage.FORMED and status.cluster_id == cluster.cluster_id
    if is_own and cluster.member_id is None:
        host.save(host.paths.etcd_cluster, replace(cluster, member_id=status.member_id))


def _is_published(host: Host, node: Node) -> bool:
    """Whether the self record has the count. A node that is catching up signs no record."""
    return node.me is None or node.published_count >= files.load_disk_counter(host).counter


def _counted_lately(host: Host, start: str) -> bool:
    """Whether this start of etcd was counted within the last hour. A reboot clears the stamp."""
    raw = host.files.read(host.paths.disk_counted) or b""
    stamp, _, counted = raw.decode(errors="replace").partition(" ")
    age = host.clock.monotonic() - float(stamp) if stamp.isdecimal() else -1.0
    return counted == start and 0 <= age < COUNT_SECONDS
