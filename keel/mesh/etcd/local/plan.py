"""Decides what this node's own etcd needs next, from any interrupted state. Pure."""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct, field

from keel.errors import Refused
from keel.mesh.etcd.errors import DISABLE_USERS
from keel.mesh.etcd.local import data_identity
from keel.mesh.etcdmsg import ClusterRecord
from keel.mesh.etcdstate import Cluster, Marker, RecordState, Stage, is_behind, matches, state_older
from keel.outcome import Plan, Step, Waiting
from keel.ports.etcd import EtcdStatus
from keel.ports.local_etcd import DataIdentity, DataState, StrayMember
from keel.record_types import replace
from keel.unit_names import ETCD_UNIT

DATA_LOST = (
    "if /var/lib/keel-etcd was moved, move it back, then `keel mesh etcd tend`; if it is lost,"
    " `keel mesh etcd recover --replace`"
)
UNMARKED = (
    "put /var/lib/keel-etcd/marker.json back; if it is lost and this member served before,"
    " `keel mesh etcd recover --replace`; if it never did, move the data away once nobody needs it,"
    " then `keel mesh etcd tend`"
)
"""Cautious, because the data may be a voter's own, healthy and the newest."""


A_LEADER = "the election of a leader"
A_VOTE = "a vote in the cluster"
CLOCK = "the clock"
CLOCK_DIFFERS = "most members' clocks, or a time it has seen, contradict it: `keel mesh doctor`"
CHANGE = "the change to the network"
UNCONFIRMED = "it is not confirmed yet"

BARRED = Waiting(
    what="the etcd cluster",
    waiting_for="the operator",
    why=f"etcd's users are enabled, and it refuses keel: {DISABLE_USERS}",
)

MASKED = Waiting(
    what="the start of etcd",
    waiting_for="the operator",
    why="etcd.service is masked: `systemctl unmask etcd`, then `keel mesh etcd tend`",
)
"""keel never removes an operator's mask."""

CRASHING = Waiting(
    what="etcd here",
    waiting_for="the operator",
    why="it ends whenever it is started: `journalctl -u etcd` says why",
)

UNGUARDED = Waiting(
    what="etcd here",
    waiting_for="the operator",
    why="it was started without keel's guard and settings: `systemctl restart etcd`",
)
"""keel does not restart it: it may be serving while other voters are down."""

UNGUARDED_NO_DROP_IN = replace(
    UNGUARDED,
    why="it was started without keel's guard, and keel's settings are gone: `keel mesh etcd tend`",
)

UNIT_CHANGED = "the next start of etcd"
"""What waits while somebody's drop-in changes what etcd.service runs."""


class Action(StrEnum):
    """The steps in their order; each is idempotent."""

    REMOVE_STRAY = "remove-stray"
    ISSUE_LEAF = "issue-leaf"
    ENABLE_SPEC = "enable-spec"
    SET_DATA_ASIDE = "set-data-aside"
    MARK_DATA = "mark-data"
    WRITE_DROP_IN = "write-drop-in"
    INSTALL_FILES = "lay-files"
    START_ETCD = "start-etcd"
    MARK_FORMED = "mark-formed"


class Unit(Struct, frozen=True, kw_only=True):
    active: bool
    enabled: bool
    ours: bool  # keel's files are installed
    masked: bool = False
    crashing: bool = False
    guarded: bool = True  # the running process passed the start guard
    foreign: str | None = None  # what somebody else's drop-in changes about the start


class MemberView(Struct, frozen=True, kw_only=True):
    address: IPv6Address
    capable: bool
    confirmed: bool  # this node's join
    change_pending: bool
    clock_off: bool
    cluster: Cluster
    record: ClusterRecord | None
    has_grant: bool
    has_leaf: bool
    spec_enabled: bool
    stray: StrayMember
    data: DataState
    marker: Marker | None
    files_current: bool  # what is installed equals what would be rendered now
    drop_in_current: bool
    unit: Unit
    running: EtcdStatus | None
    identity: DataIdentity | None = None  # of the data, while etcd is down
    clone_check: Waiting | None = None  # why the guard holds the start back
    barred: bool = False  # etcd answers, but refuses keel
    stopped_as_corrupt: bool = False
    names: Mapping[IPv6Address, str] = field(default_factory=dict)


def decide(view: MemberView, now: datetime) -> Plan:
    """The ordered steps to a running member, and what it waits for."""
    if is_behind(view.cluster, view.marker):
        raise state_older()
    unit, formed = view.unit, view.cluster.stage is Stage.FORMED
    if view.cluster.stage is Stage.IDLE:
        leaf_waits = view.has_grant and not view.has_leaf and view.clock_off
        clock = until_clock("a certificate of its own", since=now)
        return Plan(steps=tuple(_install_steps(view)), waiting=(clock,) if leaf_waits else ())
    steps = [*_data_steps(view), *_install_steps(view)]
    masked = unit.masked and formed  # before that the mask is keel's own
    problem = (MASKED,) if masked else _unit_problem(view)
    waiting = _start_blocker(view, now) or problem
    if unit.active or not waiting:
        if not (masked or (unit.active and unit.enabled and unit.ours)):
            steps.append(_step(Action.START_ETCD, "it does not run as keel's yet"))
        waiting = _serving_blocker(view) if unit.guarded else problem
        if not waiting and formed:
            waiting = problem
        elif not waiting:
            steps.append(_step(Action.MARK_FORMED, "it answers with the computed ID and a leader"))
    return Plan(steps=tuple(steps), waiting=waiting)


def _serving_blocker(view: MemberView) -> tuple[Waiting, ...]:
    """What a started etcd still waits for, by its status."""
    formed = view.cluster.stage is Stage.FORMED
    if view.barred:
        return (BARRED,)
    if view.clone_check is not None:
        return (view.clone_check,)
    if view.running is None:
        return (CRASHING if view.unit.crashing and formed else _until_quorum(view),)
    if view.running.cluster_id != view.cluster.cluster_id:
        raise Refused(
            "etcd-other-cluster",
            "the etcd that runs here is in another cluster than the record names",
            "stop it with `systemctl stop etcd`, then look at `keel mesh etcd status`",
        )
    return () if formed or view.running.leader else (_until_quorum(view),)


def _unit_problem(view: MemberView) -> tuple[Waiting, ...]:
    if view.drop_in_current and (how := view.unit.foreign) is not None:
        why = f"its unit would start it with {how}; `systemctl cat etcd` shows where that stands"
        return (Waiting(what=UNIT_CHANGED, waiting_for="the operator", why=why),)
    if view.unit.active and not view.unit.guarded:
        return (UNGUARDED if view.drop_in_current else UNGUARDED_NO_DROP_IN,)
    return ()


def until_clock(what: str, *, since: datetime | None = None) -> Waiting:
    return Waiting(what=what, waiting_for=CLOCK, why=CLOCK_DIFFERS, since=since)


def until_change_confirmed(what: str) -> Waiting:
    return Waiting(what=what, waiting_for=CHANGE, why=UNCONFIRMED)


def _data_steps(view: MemberView) -> list[Step]:
    """Make sure that etcd starts over its own data or, the first time, over none."""
    ours = matches(view.marker, view.cluster)
    if ours and view.data is DataState.PRESENT:
        if why := data_identity.why_foreign(view.identity, view.cluster):
            raise Refused("etcd-data-replaced", why, data_identity.REPLACED)
        return []
    formed = view.cluster.stage is Stage.FORMED
    serving = view.running is not None and view.running.cluster_id == view.cluster.cluster_id
    if view.marker is None and formed and serving and view.unit.guarded:
        return [_step(Action.MARK_DATA, "its marker is gone, and etcd was let start over it")]
    if view.data is DataState.PRESENT or (view.data is DataState.NO_LOG and not ours):
        if not _is_abandoned(view.marker, view.cluster):
            raise Refused(
                "etcd-data-foreign",
                "there is etcd data in /var/lib/keel-etcd that is not of this formation",
                UNMARKED,
            )
        return [_step(Action.SET_DATA_ASIDE, "it belongs to a place that was given up")]
    if formed and view.stopped_as_corrupt:
        raise Refused(
            "etcd-data-corrupt",
            "keel stopped etcd because this member's data is corrupt",
            "run `keel mesh etcd recover --replace`; it copies the data of the other members",
        )
    if formed:
        raise Refused(
            "etcd-data-missing", "the cluster was formed, and this member's data is gone", DATA_LOST
        )
    if view.stray is StrayMember.FOREIGN:
        raise Refused(
            "etcd-stray-foreign",
            "/var/lib/etcd/default has a member that keel did not make",
            "move it away by hand if it is not needed, then run `keel spec apply`",
        )
    if view.stray is StrayMember.MARKED:
        return [_step(Action.REMOVE_STRAY, "etcd-server started it by itself; it is empty")]
    return []


def _is_abandoned(marker: Marker | None, cluster: Cluster) -> bool:
    """Whether the data is from an earlier attempt of keel's. A member that asked to be replaced has
    given up unmarked data too."""
    if cluster.stage is Stage.FORMED:
        return False
    if marker is None:
        return cluster.replaced is not None
    if marker.formation in cluster.given_up:
        return True
    return marker.formation == cluster.formation and marker.attempt < cluster.attempt


def _install_steps(view: MemberView) -> list[Step]:
    """What a start needs. Without a cluster record the certificate and the drop-in are prepared
    ahead, the drop-in only where there is no foreign etcd."""
    idle = view.cluster.stage is Stage.IDLE
    if idle and not view.has_grant:
        return []
    leaf_due = view.has_grant and not view.has_leaf and not view.clock_off
    foreign = idle and (view.unit.active or view.stray is StrayMember.FOREIGN)
    steps = []
    if leaf_due:
        steps.append(_step(Action.ISSUE_LEAF, "etcd needs a certificate of its own"))
    if not idle and not view.spec_enabled:
        steps.append(_step(Action.ENABLE_SPEC, "this node is in the cluster"))
    if not foreign and not view.drop_in_current:
        steps.append(_step(Action.WRITE_DROP_IN, "the unit does not run with keel's settings"))
    if not idle and (leaf_due or (view.has_leaf and not view.files_current)):
        steps.append(_step(Action.INSTALL_FILES, "the installed files differ from keel's state"))
    return steps


def _start_blocker(view: MemberView, now: datetime) -> tuple[Waiting, ...]:
    reasons = (
        (not view.has_grant, "the signer", "it has not granted this node's certificate yet"),
        (not view.capable, "the package keel-overlay-etcd", "etcd is not installed here"),
        (not view.confirmed, "the inviter", "it has not answered the confirmation yet"),
        (view.change_pending, CHANGE, UNCONFIRMED),
        (view.clock_off, CLOCK, CLOCK_DIFFERS),
        (view.record is None, "the signer", "there is no cluster record of this formation"),
    )
    for applies, whom, why in reasons:
        if applies:
            return (Waiting(what="the start of etcd", waiting_for=whom, why=why, since=now),)
    return ()


def _until_quorum(view: MemberView) -> Waiting:
    members = view.record.members if view.record is not None else ()
    others = (view.names.get(peer, peer.compressed) for peer in members if peer != view.address)
    names = ", ".join(sorted(others)) or "the other members"
    joins = view.record is not None and view.record.state is RecordState.EXISTING
    if joins and view.cluster.stage is not Stage.FORMED:
        why = "etcd copies the cluster's data first, as a learner"
        return Waiting(what=A_VOTE, waiting_for=names, why=why)
    if members == (view.address,):
        why = "it asks the mesh first whether another cluster took its place, for a minute"
        return Waiting(what=A_LEADER, waiting_for="the start of etcd", why=why)
    return Waiting(what=A_LEADER, waiting_for=names, why="etcd serves once most of its members run")


def _step(action: Action, why: str) -> Step:
    return Step(action=action.value, subject=TARGETS[action][0], why=why)


TARGETS: Mapping[str, tuple[str, str, str]] = {
    Action.REMOVE_STRAY: ("/var/lib/etcd/default", "etcd.stray", "none"),
    Action.ISSUE_LEAF: ("/var/lib/keel/etcd/leaf", "etcd.leaves", "this node's own"),
    Action.ENABLE_SPEC: ("overlays.etcd", "overlays.etcd", "enabled"),
    Action.SET_DATA_ASIDE: ("/var/lib/keel-etcd/data", "etcd.data", "moved aside"),
    Action.MARK_DATA: ("/var/lib/keel-etcd/marker.json", "etcd.marker", "as keel knows it"),
    Action.WRITE_DROP_IN: ("etcd.service.d/50-keel.conf", "etcd.unit", "with keel's drop-in"),
    Action.INSTALL_FILES: ("/etc/etcd/keel", "etcd.files", "as keel knows them"),
    Action.START_ETCD: (ETCD_UNIT, ETCD_UNIT, "runs"),
    Action.MARK_FORMED: ("cluster.json", "etcd.cluster", "noted as formed"),
}
"""Each step's subject in a plan, and its name and wanted value in `keel diff`."""
