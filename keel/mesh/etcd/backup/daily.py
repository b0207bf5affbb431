"""Takes the automatic snapshots: one each day, and one before each risky change.

A snapshot of a large database takes minutes, which is too long for a tend. So the tend only starts
keel-mesh-backup.service.

A failed snapshot is retried until one succeeds. An error from etcd or etcdctl is called an
interruption, because it is normal while etcd restarts or elects a leader. So interruptions are
retried at once, and cause a warning only if they go on for some minutes.
"""

import contextlib
from collections.abc import Iterator
from datetime import datetime, timedelta

from keel.formats import codec
from keel.mesh.etcd.backup import copies, retention, snapshots
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.places.unit_names import BACKUP_UNIT
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import DiskTrouble, EtcdError, Exit, KeelError, ProcFailed, Refused
from keel.results.outcome import StepResult, done, nothing
from keel.spec.model import Spec
from keel.values.record_types import StateRecord

TOLERATED = timedelta(minutes=5)
"""How long interruptions may go on without a warning."""
CLEARS_FAILURE = "A successful `keel mesh etcd backup now` clears this warning"
UNREADABLE_REMEDY = (
    "run `keel mesh etcd backup now` to take another snapshot. If keel cannot read that snapshot"
    " either, see snapshot-unreadable in docs/trouble.md"
)


class Failure(StateRecord, frozen=True, kw_only=True):
    """The reason why the last snapshot failed. The record is kept until a snapshot succeeds."""

    time: datetime
    text: str
    remedy: str
    interrupted_since: datetime | None = None
    """The time of the first interruption in a row. None if this failure is not an interruption."""

    @property
    def is_tolerated(self) -> bool:
        since = self.interrupted_since
        return since is not None and abs(self.time - since) < TOLERATED

    def may_retry(self, now: datetime) -> bool:
        """The pause after an interruption doubles, until it is as long as after other failures."""
        since = self.interrupted_since
        has_paused = since is not None and now - self.time >= self.time - since
        return has_paused or retention.may_retry(self.time, now)


def snapshot_daily(state: State) -> StepResult:
    """Start the unit if a snapshot or a copy is due. Raises Refused if the last attempt failed, or
    if the newest snapshot is unreadable."""
    host = state.host
    if state.cluster.stage is not Stage.FORMED:
        return nothing("no snapshot is due, because this node has not joined an etcd cluster")
    wanted = copies.settings(state.spec.backup, state.node)
    copied = copies.load_with_overdue(host)
    newest = snapshots.newest(host)
    failed = host.load(Failure, host.paths.snapshot_failure)
    may_try = _is_turn(state) if failed is None else failed.may_retry(host.clock.now())
    wants_snapshot = may_try and _is_serving_voter(host)
    has_crashed = wants_snapshot and _has_crashed(host, failed)  # a start resets the unit's state
    start = wants_snapshot or (newest is not None and copies.is_due(host, wanted, copied, newest))
    if start:
        host.units.start(BACKUP_UNIT, block=False)
    if failed is not None and not failed.is_tolerated:
        raise _failed(failed.text, failed.remedy, newest)
    if has_crashed:
        remedy = f"fix the cause that `journalctl -u {BACKUP_UNIT}` shows"
        raise _failed(f"{BACKUP_UNIT} has crashed or was killed", remedy, newest)
    if newest is not None:
        _refuse_unreadable(host, newest)
    copies.refuse_failing(wanted, copied)
    if wants_snapshot:
        return done(f"started {BACKUP_UNIT} to take the daily snapshot")
    if start:
        return done(f"started {BACKUP_UNIT} to copy the newest snapshot")
    if newest is None:
        return nothing("this member has no snapshot yet")
    return nothing(f"the newest snapshot is from {codec.format_time(newest)}")


def _has_crashed(host: Host, failed: Failure | None) -> bool:
    """Whether the unit has failed without recording the reason, as it does when it is killed."""
    is_explained = failed is not None and not retention.may_retry(failed.time, host.clock.now())
    return not is_explained and host.units.state(BACKUP_UNIT).active == "failed"


def _failed(problem: str, remedy: str, newest: datetime | None) -> Refused:
    text = f"the last snapshot of etcd failed: {problem}. {_describe_newest(newest)}"
    return Refused("snapshot-failed", text, f"{remedy}. {CLEARS_FAILURE}")


def _refuse_unreadable(host: Host, newest: datetime) -> None:
    if not (problem := snapshots.problem_of(host, newest)):
        return
    times = (snapshot.taken for snapshot in snapshots.stored(host))
    readable = next((taken for taken in times if not snapshots.problem_of(host, taken)), None)
    instead = "This member has no readable snapshot"
    if readable is not None:
        instead = f"The newest readable snapshot is from {codec.format_time(readable)}"
    text = f"keel cannot read the newest snapshot of etcd: {problem}. {instead}"
    raise Refused("snapshot-unreadable", text, UNREADABLE_REMEDY)


def is_due(host: Host, node: Node) -> bool:
    """Whether it is this member's turn, or time to retry a failed snapshot."""
    failed = store.load_optional(host, Failure, host.paths.snapshot_failure)
    is_retry = failed is not None and failed.may_retry(host.clock.now())
    return is_retry or _is_turn(State(host, node))


def _is_turn(state: State) -> bool:
    """Whether this member's daily turn has begun since the member's last snapshot. A snapshot of an
    earlier cluster does not count."""
    host, node = state.host, state.node
    capable = [m.address for m in node.view.members if m.capable]
    turn = retention.last_turn({*capable, node.address}, node.address, host.clock.now())
    newest = snapshots.newest(host)
    return newest is None or newest < turn or _is_of_earlier_cluster(state, newest)


def _is_of_earlier_cluster(state: State, taken: datetime) -> bool:
    """keel's own record is checked first, so that an idle member sends no request to etcd. etcd has
    the last word, because a new snapshot gets the ID that etcd reports."""
    cluster = snapshots.cluster_of(state.host, taken)
    if cluster in (None, state.cluster.cluster_id):
        return False
    status = local_status.status(state.host)
    return status is not None and status.cluster_id != cluster


def take(host: Host, spec: Spec) -> datetime:
    """Take a snapshot, and record a failure for the tend to report. If the spec cannot be read, its
    limits are unknown, so no snapshot is pruned."""
    try:
        return snapshots.take(host, None if spec.unread else spec.backup)
    except KeelError as error:
        # No snapshot is due on a node that is not a voter, so that refusal needs no warning.
        if not host.dry_run and error.rule != rule_names.SNAPSHOT_NOT_VOTER:
            _record_failure(host, error)
        raise


def _record_failure(host: Host, error: KeelError) -> None:
    now, since = host.clock.now(), None
    if isinstance(error, EtcdError | ProcFailed):
        before = store.load_optional(host, Failure, host.paths.snapshot_failure)
        since = now if before is None else before.interrupted_since
    failure = Failure(
        time=now, text=error.summary(), remedy=error.remedy(), interrupted_since=since
    )
    with contextlib.suppress(DiskTrouble):  # this error would hide the snapshot's error
        host.files.make_dir(host.paths.snapshots)
        host.save(host.paths.snapshot_failure, failure)


def take_scheduled(host: Host, spec: Spec) -> datetime:
    """Take the snapshot that is due. Outside this member's turn it repeats a failed `backup now`,
    and must not replace the copy of the daily snapshot."""
    is_daily = _is_turn(State(host))
    taken = take(host, spec)
    if is_daily:
        copies.mark_daily(host, taken)
    return taken


def before_change(host: Host) -> datetime | None:
    """Try to take a snapshot before a risky change, such as a removal or an upgrade.

    A failure is only reported, because the change may be the fix for the cause of that failure.
    """
    if files.load_cluster(host).stage is not Stage.FORMED:
        return None
    try:
        taken = snapshots.take(host, timeout_seconds=120.0)
    except KeelError as error:
        newest = next((snapshot.taken for snapshot in snapshots.stored(host)), None)
        host.console.say(
            f"Continuing without a new snapshot of etcd: {error.summary()}."
            f" {_describe_newest(newest)}."
        )
        return None
    host.console.say(f"Saved etcd's data to {snapshots.path(host, taken)} before the change.")
    return taken


@contextlib.contextmanager
def dropped_if_refused(host: Host, taken: datetime | None) -> Iterator[None]:
    """Delete the result of `before_change` if the change is refused, or is undone at once."""
    try:
        yield
    except Refused as refusal:
        if taken is not None and refusal.exit is Exit.REFUSED:
            with contextlib.suppress(KeelError):  # The next daily snapshot prunes the file.
                snapshots.take_back(host, taken)
        raise


def _describe_newest(newest: datetime | None) -> str:
    if newest is None:
        return "This member has no snapshot"
    return f"The newest snapshot is from {codec.format_time(newest)}"


def _is_serving_voter(host: Host) -> bool:
    """A snapshot needs a linearizable read, which a learner does not serve. An etcd that is down is
    reported by another warning."""
    status = local_status.status(host)
    return status is not None and bool(status.leader) and not status.learner
