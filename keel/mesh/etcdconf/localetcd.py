"""A member's own etcd: looks at it, and executes its Plan: one step, then look again."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cryptography import x509

from keel import codec
from keel.errors import Refused
from keel.mesh import etcdconf, etcdpki, etcdstate
from keel.mesh.etcdconf import localetcdplan, localstatus, prestart
from keel.mesh.etcdconf.localetcdplan import Action, MemberView
from keel.mesh.etcdconf.localstatus import LocalStatus
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.files import Leaves
from keel.mesh.etcdstate.numbered import whole_leaves
from keel.mesh.etcdstate.state import State
from keel.mesh.node import selfrecord, specfile, store
from keel.mesh.node.clockcheck import clock_is_off, clock_is_unheard, refuse_wrong_clock
from keel.mesh.node.store import Node
from keel.outcome import Plan, Step, Waiting
from keel.ports import Host, UnitState
from keel.spec import etcdoverrides
from keel.spec.model import Overlay, Spec
from keel.types import Capability
from keel.unitnames import ETCD_UNIT

MAX_STEPS = 16
"""More than a whole bootstrap takes; a Plan that does not end is a bug, not a loop."""

DONE: Mapping[Action, str] = {
    Action.REMOVE_STRAY: "removed the empty member that etcd-server had started by itself",
    Action.ENABLE_SPEC: "set overlays.etcd: enabled in the spec",
    Action.SET_DATA_ASIDE: "moved the data of the old place aside",
    Action.MARK_DATA: "wrote the marker beside etcd's data again",
    Action.START_ETCD: "started etcd",
    Action.MARK_FORMED: "the cluster has a leader",
}
"""What a step has done, where it is worth a line to whoever watches."""

UNHEARD = "no member was heard since the boot, nor does NTP keep it: `keel mesh doctor`"


def observe(state: State, own: LocalStatus, unit: UnitState) -> MemberView:
    """This node's own etcd as it is now, which just answered `own`; asks nobody else."""
    host, node, spec = state.host, state.node, state.spec
    cluster = state.cluster
    record = savereceived.current_record(state)
    leaves, granted = state.leaves, state.intermediate
    wanted = prestart.files_to_install(state, node.address)
    return MemberView(
        address=node.address,
        capable=selfrecord.own_capability(host, spec) is Capability.ETCD,
        confirmed=not host.files.exists(host.paths.pending_join(node.mesh)),
        window_open=store.change_is_pending(host),
        clock_off=state.clock_is_off,
        cluster=cluster,
        record=record,
        has_grant=granted is not None,
        has_leaf=leaves is not None
        and granted is not None
        and (
            leaves.member.chain[0] == granted[1].certificate
            or is_superseded(state, granted[1].certificate)  # the renewal sees to it
        ),
        spec_enabled=spec.etcd_enabled,
        stray=host.overlay.stray(),
        data=host.overlay.data_state(),
        marker=files.read_marker(host),
        files_current=all(host.overlay.laid(name) == raw for name, raw in wanted.items()),
        drop_in_current=host.files.read(host.paths.etcd_drop_in) == _drop_in(host, spec, node),
        unit=_unit(host, unit),
        running=own.status,
        barred=own.barred,
        names={member.address: member.display for member in node.view.members},
    )


def plan(host: Host, spec: Spec, node: Node) -> Plan:
    """What this member's etcd needs next."""
    return plan_for(
        State(host, node, spec), localstatus.ask_local(host), host.units.state(ETCD_UNIT)
    )


def plan_for(state: State, own: LocalStatus, unit: UnitState) -> Plan:
    """The same for what it just answered, and its unit."""
    return localetcdplan.decide(observe(state, own, unit), state.host.clock.now())


def reconcile(host: Host, node: Node, own: LocalStatus | None = None) -> Plan:
    """Execute the Plan step by step, looking again after each; the Plan that is left, with
    what it waits for. `own`: what this node's etcd answered just now."""
    for _ in range(MAX_STEPS):
        spec = specfile.load(host)
        own = own or localstatus.ask_local(host)
        left = plan_for(State(host, node, spec), own, host.units.state(ETCD_UNIT))
        own = None
        if not left.steps:
            return left
        execute(host, spec, node, left.steps[0])
        if said := DONE.get(Action(left.steps[0].action)):
            host.console.say(f"etcd: {said}")
    return left


def execute(host: Host, spec: Spec, node: Node, step: Step) -> None:
    """One step; each is idempotent."""
    match Action(step.action):
        case Action.REMOVE_STRAY:
            host.overlay.remove_stray()
        case Action.ISSUE_LEAF:
            issue_leaves(host, node)
        case Action.ENABLE_SPEC:
            specfile.set_etcd(host, Overlay.ENABLED)
        case Action.SET_DATA_ASIDE:
            host.units.stop(ETCD_UNIT)  # it may run, or try to
            host.overlay.set_data_aside(host.clock.now().strftime("%Y%m%dT%H%M%SZ"))
        case Action.MARK_DATA:
            marker = etcdstate.marker_for(files.load_cluster(host))
            host.files.write(host.paths.etcd_marker, codec.dumps(marker))
        case Action.WRITE_DROP_IN:
            host.overlay.write_drop_in(_drop_in(host, spec, node))
        case Action.LAY_FILES:
            host.overlay.lay(prestart.files_to_install(State(host), node.address))
        case Action.START_ETCD:
            host.overlay.start()
        case Action.MARK_FORMED:
            files.save_cluster(host, etcdstate.mark_formed(files.load_cluster(host)))


def issue_leaves(host: Host, node: Node) -> None:
    """A new pair of leaves under the newest intermediate, checked before it is kept; Refused
    `clock-off` while this node's clock cannot be right."""
    refuse_wrong_clock(host)
    granted = files.load_intermediate(host)
    if granted is None:
        raise Refused(
            "no-intermediate",
            "this node has no intermediate certificate yet",
            "wait for the signer; `keel mesh etcd status` names it",
        )
    above = granted[1]

    def made(sign: Callable[..., x509.Certificate]) -> Credential:
        key = files.new_key(host, certs.algorithm_of(above.certificate))
        serial, now = host.random.bytes(etcdpki.SERIAL_BYTES), host.clock.now()
        leaf = sign(above, key=key, address=node.address, serial=serial, now=now)
        return Credential(leaf=leaf, chain=(above.certificate,), key=key)

    member, client = made(etcdpki.member_leaf), made(etcdpki.client_leaf)
    number = whole_leaves(host) + 1  # an interrupted one is used again
    files.save_leaves(host, Leaves(number=number, member=member, client=client))


def is_superseded(state: State, intermediate: x509.Certificate) -> bool:
    """Whether the CRL here says that a newer grant replaced this node's intermediate: it was put
    back from an older copy."""
    held, serial = state.crl, certs.serial_of(intermediate)
    return held is not None and any(
        one.serial == serial and one.reason is Reason.SUPERSEDED for one in held.revoked
    )


def held_up(host: Host, node: Node, what: str) -> Waiting | None:
    """What lives by the clock waits until nothing contradicts this node's, and somebody vouched for
    the one that it booted with: alone it cannot tell a clock that is ahead from a long time without
    power."""
    if clock_is_off(host):
        return localetcdplan.until_clock(what)
    unheard = clock_is_unheard(host, node)
    return Waiting(what=what, waiting_for=localetcdplan.CLOCK, why=UNHEARD) if unheard else None


def _drop_in(host: Host, spec: Spec, node: Node) -> bytes:
    local = host.files.exists(host.paths.local_guard)
    guard = etcdoverrides.LOCAL_GUARD if local else etcdoverrides.GUARD
    quota = spec.etcd.quota_mb << 20
    return etcdconf.render_drop_in(node.prefix, guard=guard, quota_bytes=quota)


def is_installed(host: Host) -> bool:
    """Whether etcd runs, or would run, with keel's files."""
    return host.overlay.laid(etcdconf.MEMBER_FILE) is not None


def settings_without_effect(host: Host, unit: UnitState) -> tuple[str, ...]:
    """What somebody set for etcd's unit, and keel's settings outdo."""
    laid = host.overlay.laid(etcdconf.ENV_FILE)
    if laid is None:
        return ()
    return etcdoverrides.without_effect(unit.runs, laid.reveal())


def _unit(host: Host, state: UnitState) -> localetcdplan.Unit:
    return localetcdplan.Unit(
        active=state.active in ("active", "activating", "reloading"),
        enabled=state.enabled == "enabled",
        ours=is_installed(host),
        ends=state.active == "failed" or state.sub == "auto-restart",
        masked=state.enabled in ("masked", "masked-runtime"),
        guarded=prestart.let_start(host, state),
        foreign=None if state.stale else etcdoverrides.foreign_runs(state.runs),
    )
