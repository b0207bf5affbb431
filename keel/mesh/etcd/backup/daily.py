"""Automatic snapshots: daily in this member's turn, and before a risky change.

The tend only starts keel-mesh-backup.service: a large database takes minutes, and a pass must not.
"""

import contextlib
from datetime import datetime

from keel import codec
from keel.errors import DiskTrouble, KeelError, Refused
from keel.mesh.etcd.backup import copies, retention, snapshots
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing
from keel.ports import Host
from keel.record_types import StateRecord
from keel.spec.model import Spec
from keel.unit_names import BACKUP_UNIT


class Failure(StateRecord, frozen=True, kw_only=True):
    """Why the last snapshot failed; kept until one succeeds."""

    time: datetime
    text: str
    remedy: str


def snapshot_daily(state: State) -> StepResult:
    """Start the unit if a snapshot or a copy is due. Refused while the last try has failed."""
    host = state.host
    if state.cluster.stage is not Stage.FORMED:
        return nothing("no etcd runs here yet")
    wanted, copied = state.spec.backup, copies.load(host)
    newest, failed = snapshots.newest(host), host.load(Failure, host.paths.snapshot_failure)
    may_try = failed is None or retention.may_retry(failed.time, host.clock.now())
    is_due = may_try and is_turn(host, state.node) and _is_serving_voter(host)
    start = is_due or (newest is not None and copies.is_due(host, wanted, copied, newest))
    if start:
        host.units.start(BACKUP_UNIT, block=False)
    if failed is not None:
        since = f"since {codec.format_time(newest)}" if newest else "yet"
        text = f"no snapshot of etcd {since}: {failed.text}"
        raise Refused("snapshot-failed", text, failed.remedy)
    copies.refuse_failing(wanted, copied)
    if start:
        return done(f"{BACKUP_UNIT} takes the day's, or copies it")
    return nothing(f"the last is of {codec.format_time(newest)}" if newest else "none yet")


def is_turn(host: Host, node: Node) -> bool:
    """Whether this member's turn has come since its last snapshot."""
    capable = [m.address for m in node.view.members if m.capable]
    turn = retention.last_turn({*capable, node.address}, node.address, host.clock.now())
    newest = snapshots.newest(host)
    return newest is None or newest < turn


def take(host: Host, spec: Spec) -> datetime:
    """Take a snapshot, and save a failure for the tend. An unreadable spec sets no limits."""
    try:
        taken = snapshots.take(host, None if spec.unread else spec.backup)
    except KeelError as error:
        if not host.dry_run:
            failure = Failure(time=host.clock.now(), text=error.summary(), remedy=error.remedy())
            with contextlib.suppress(DiskTrouble):  # it would hide the snapshot's own error
                host.files.make_dir(host.paths.snapshots)
                host.save(host.paths.snapshot_failure, failure)
        raise
    host.files.remove(host.paths.snapshot_failure)
    return taken


def take_scheduled(host: Host, spec: Spec) -> datetime:
    """Take the snapshot of this member's daily turn."""
    taken = take(host, spec)
    copies.mark_daily(host, taken)
    return taken


def before_change(host: Host) -> None:
    """Try a snapshot before a member is removed or upgraded. Never fails: whatever prevents it may
    be the reason for the change."""
    if files.load_cluster(host).stage is not Stage.FORMED:
        return
    try:
        taken = snapshots.take(host, timeout_seconds=120.0)
    except KeelError as error:
        newest = next(iter(snapshots.stored(host)), None)
        last = f"the last is of {codec.format_time(newest.taken)}" if newest else "there is none"
        host.console.say(f"no snapshot of etcd was taken first, {last}: {error.summary()}")
    else:
        host.console.say(f"etcd's current data is in {snapshots.path(host, taken)}")


def _is_serving_voter(host: Host) -> bool:
    """A learner serves no linearizable read, and an etcd that is down has its own warning."""
    status = local_status.status(host)
    return status is not None and bool(status.leader) and not status.learner
