"""When snapshots are taken by themselves: daily in this member's turn, and before a member goes.

Owns the tend's part, which only starts a unit (keel-mesh-backup.service): a large database takes
minutes, and a pass must not. Why the last taking failed is kept beside the snapshots until one
succeeds.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from keel import codec
from keel.errors import KeelError, Refused
from keel.mesh.etcdbackup import copies, retention, snapshots
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node.store import Node
from keel.outcome import StepResult, done, nothing
from keel.ports import Host
from keel.publicrecord import StateRecord
from keel.spec.model import Spec
from keel.types import Capability
from keel.unitnames import BACKUP_UNIT

NAME = "snapshot"
AGAIN = timedelta(hours=1)
"""After one that failed: each may read the whole database."""
BEFORE_SECONDS = 120.0
"""What whoever takes a member out waits for its snapshot."""


class Failure(StateRecord, frozen=True, kw_only=True):
    """Why there is no newer snapshot."""

    time: datetime
    text: str
    remedy: str


def snapshot_daily(state: State) -> StepResult:
    """Have the day's snapshot taken when this member's turn has come, and copied where that failed.
    Refused `snapshot-failed` or `snapshot-not-copied` until it succeeds."""
    host = state.host
    if state.cluster.stage is not Stage.FORMED:
        return nothing(NAME, "no etcd runs here yet")
    wanted, copied = state.spec.backup, copies.load(host)
    now, newest, failed = host.clock.now(), _newest(host), load_failure(host)
    rests = failed is not None and now < failed.time + AGAIN
    is_due = not rests and is_turn(host, state.node) and _serves_voter(host)
    begun = is_due or (newest is not None and copies.is_due(host, wanted, copied, now - AGAIN))
    if begun:
        host.units.start(BACKUP_UNIT, block=False)
    if failed is not None:
        since = f"since {codec.format_time(newest)}" if newest else "yet"
        text = f"no snapshot of etcd {since}: {failed.text}"
        raise Refused("snapshot-failed", text, failed.remedy)
    copies.refuse_failing(wanted, copied)
    if begun:
        return done(NAME, f"{BACKUP_UNIT} takes the day's, or copies it")
    return nothing(NAME, f"the last is of {codec.format_time(newest)}" if newest else "none yet")


def is_turn(host: Host, node: Node) -> bool:
    """Whether this member's turn has come since its last snapshot."""
    capable = [one.address for one in node.view.members if one.capability is Capability.ETCD]
    turn = retention.last_turn({*capable, node.address}, node.address, host.clock.now())
    newest = _newest(host)
    return newest is None or newest < turn


def take(host: Host, spec: Spec) -> datetime:
    """A snapshot now; a failure is told by the tend as well, until one succeeds. Of a spec that
    can't be read nobody knows how many are to be kept."""
    try:
        made = snapshots.take(host, None if spec.unread else spec.backup)
    except KeelError as error:
        if not host.dry_run:
            _note(host, error)
        raise
    host.files.remove(host.paths.snapshot_failure)
    return made


def before_change(host: Host) -> None:
    """One more snapshot before a member gives its place up, or gets another etcd. Never fails: what
    keeps the snapshot from being taken may be why that has to be."""
    if files.load_cluster(host).stage is not Stage.FORMED:
        return
    try:
        made = snapshots.take(host, timeout_seconds=BEFORE_SECONDS)
    except KeelError as error:
        newest = next(iter(snapshots.stored(host)), None)
        last = f"the last is of {codec.format_time(newest.taken)}" if newest else "there is none"
        host.console.say(f"no snapshot of etcd was taken first, {last}: {error.summary()}")
    else:
        host.console.say(f"etcd's data of now is in {snapshots.path(host, made)}")


def load_failure(host: Host) -> Failure | None:
    path = host.paths.snapshot_failure
    return codec.read_state(Failure, path, host.files.read(path))


def _note(host: Host, error: KeelError) -> None:
    failure = Failure(time=host.clock.now(), text=error.summary(), remedy=error.remedy())
    host.files.make_dir(host.paths.snapshots)
    host.files.write(host.paths.snapshot_failure, codec.dumps(failure))


def _newest(host: Host) -> datetime | None:
    """One that a wrong clock dated ahead is none."""
    now = host.clock.now()
    return next((one.taken for one in snapshots.stored(host) if one.taken <= now), None)


def _serves_voter(host: Host) -> bool:
    """A learner can't say what the cluster has acknowledged; what is down is told elsewhere."""
    status = localstatus.status(host)
    return status is not None and bool(status.leader) and not status.learner
