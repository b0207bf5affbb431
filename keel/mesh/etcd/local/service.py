"""Observes this node's own etcd and executes the steps that localetcdplan decides on."""

from collections.abc import Callable, Mapping

from cryptography import x509

from keel.errors import Refused
from keel.mesh import etcdconf, etcdpki, etcdstate
from keel.mesh.etcd.local import (
    corruption,
    machine_check,
    plan as local_plan,
    start_guard,
    status as local_status,
)
from keel.mesh.etcd.local.plan import Action, MemberView
from keel.mesh.etcd.local.status import LocalStatus
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import files, numbered
from keel.mesh.etcdstate.state import State
from keel.mesh.node import clock_check, self_record, spec_file, store
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host, UnitState
from keel.spec import etcd_overrides
from keel.spec.model import Overlay, Spec
from keel.unit_names import ETCD_UNIT

MAX_STEPS = 16  # more than a whole bootstrap takes, so that a faulty plan cannot loop for ever

DONE: Mapping[Action, str] = {
    Action.REMOVE_STRAY: "removed the empty member that etcd-server had started by itself",
    Action.ENABLE_SPEC: "set overlays.etcd: enabled in the spec",
    Action.SET_DATA_ASIDE: "moved the data of the old place aside",
    Action.MARK_DATA: "wrote the marker beside etcd's data again",
    Action.START_ETCD: "started etcd",
    Action.MARK_FORMED: "the cluster has a leader",
}
"""The steps that are worth a line on the console."""


def plan(state: State, own: LocalStatus | None = None, unit: UnitState | None = None) -> Plan:
    """What this node's etcd needs next, given its status and its unit. Asks no other member."""
    host, node, spec = state.host, state.node, state.spec
    own, unit = own or local_status.ask_local(host), unit or host.units.state(ETCD_UNIT)
    cluster = state.cluster
    record = savereceived.current_record(state)
    leaves, granted = state.leaves, state.intermediate
    wanted = start_guard.files_to_install(state, node.address)
    is_down = own.status is None and not own.barred
    view = MemberView(
        address=node.address,
        capable=self_record.is_capable(host, spec),
        confirmed=not host.files.exists(host.paths.pending_join(node.mesh)),
        change_pending=store.change_is_pending(host),
        clock_off=state.clock_is_off,
        cluster=cluster,
        record=record,
        has_grant=granted is not None,
        has_leaf=leaves is not None
        and granted is not None
        and (
            leaves.member.chain[0] == granted[1].certificate
            or is_superseded(state, granted[1].certificate)  # left to the renewal
        ),
        spec_enabled=spec.etcd_enabled,
        stray=host.overlay.stray(),
        data=host.overlay.data_state(),
        marker=files.load_marker(host),
        identity=host.overlay.data_identity() if is_down else None,
        clone_check=machine_check.wait_before_start(host, node) if is_down else None,
        files_current=all(host.overlay.laid(name) == raw for name, raw in wanted.items()),
        drop_in_current=host.files.read(host.paths.etcd_drop_in) == _drop_in(host, spec, node),
        unit=local_plan.Unit(
            active=unit.active in ("active", "activating", "reloading"),
            enabled=unit.enabled == "enabled",
            ours=is_installed(host),
            crashing=unit.active == "failed" or unit.sub == "auto-restart",
            masked=unit.enabled in ("masked", "masked-runtime"),
            guarded=start_guard.was_guarded(host, unit),
            foreign=None if unit.stale else etcd_overrides.find_unit_override(unit.runs),
        ),
        running=own.status,
        barred=own.barred,
        stopped_as_corrupt=own.status is None and corruption.was_stopped(host, cluster),
        names={member.address: member.display for member in node.view.members},
    )
    return local_plan.decide(view, host.clock.now())


def reconcile(host: Host, node: Node, own: LocalStatus | None = None) -> Plan:
    """Execute one step at a time, planning again after each, and return what remains. `own` saves
    the first request to etcd."""
    for _ in range(MAX_STEPS):
        state = State(host, node, spec_file.load(host))
        remaining = plan(state, own)
        own = None
        if not remaining.steps:
            break
        action = Action(remaining.steps[0].action)
        _execute(host, state.spec, node, action)
        if action in DONE:
            host.console.say(f"etcd: {DONE[action]}")
    return remaining


def _execute(host: Host, spec: Spec, node: Node, action: Action) -> None:
    match action:
        case Action.REMOVE_STRAY:
            host.overlay.remove_stray()
        case Action.ISSUE_LEAF:
            issue_leaves(host, node)
        case Action.ENABLE_SPEC:
            spec_file.set_etcd(host, Overlay.ENABLED)
        case Action.SET_DATA_ASIDE:
            host.units.stop(ETCD_UNIT)  # it may run, or try to
            host.overlay.set_data_aside(host.clock.now().strftime("%Y%m%dT%H%M%SZ"))
        case Action.MARK_DATA:
            marker = etcdstate.marker_for(files.load_cluster(host))
            host.save(host.paths.etcd_marker, marker)
        case Action.WRITE_DROP_IN:
            host.overlay.write_drop_in(_drop_in(host, spec, node))
        case Action.INSTALL_FILES:
            host.overlay.lay(start_guard.files_to_install(State(host), node.address))
        case Action.START_ETCD:
            host.overlay.start()
        case Action.MARK_FORMED:
            host.save(host.paths.etcd_cluster, etcdstate.mark_formed(files.load_cluster(host)))


def issue_leaves(host: Host, node: Node) -> None:
    """Issue a member and a client certificate under the newest intermediate."""
    clock_check.refuse_wrong_clock(host)
    granted = files.load_intermediate(host)
    if granted is None:
        raise Refused(
            "no-intermediate",
            "this node has no intermediate certificate yet",
            "wait for the signer; `keel mesh etcd status` names it",
        )
    issuer = granted[1]

    def issue(sign: Callable[..., x509.Certificate]) -> Credential:
        key = files.new_key(host, certs.algorithm_of(issuer.certificate))
        serial, now = host.random.bytes(etcdpki.SERIAL_BYTES), host.clock.now()
        leaf = sign(issuer, key=key, address=node.address, serial=serial, now=now)
        return Credential(leaf=leaf, chain=(issuer.certificate,), key=key)

    member, client = issue(etcdpki.member_leaf), issue(etcdpki.client_leaf)
    number = numbered.newest_complete(host, "leaf") + 1  # reuses the number of a half-written pair
    files.save_leaves(host, files.Leaves(number=number, member=member, client=client))


def is_superseded(state: State, intermediate: x509.Certificate) -> bool:
    """Whether the CRL says that a newer grant replaced `intermediate`, as after a restore."""
    crl, serial = state.crl, certs.serial_of(intermediate)
    return crl is not None and any(
        entry.serial == serial and entry.reason is Reason.SUPERSEDED for entry in crl.revoked
    )


def until_clock_trusted(host: Host, node: Node, what: str) -> Waiting | None:
    """Why `what` cannot trust the clock yet, if so. After a boot a member or NTP has to confirm it:
    a node alone cannot tell a clock that is ahead from a long time without power."""
    if clock_check.clock_is_off(host):
        return local_plan.until_clock(what)
    if clock_check.clock_is_unconfirmed(host, node):
        why = "no member was heard since the boot, nor does NTP keep it: `keel mesh doctor`"
        return Waiting(what=what, waiting_for=local_plan.CLOCK, why=why)
    return None


def _drop_in(host: Host, spec: Spec, node: Node) -> bytes:
    local = host.files.exists(host.paths.local_guard)
    guard = etcd_overrides.LOCAL_GUARD if local else etcd_overrides.GUARD
    quota = spec.etcd.quota_mb << 20
    return etcdconf.render_drop_in(node.prefix, guard=guard, quota_bytes=quota)


def is_installed(host: Host) -> bool:
    """Whether etcd runs, or would run, with keel's files."""
    return host.overlay.laid(etcdconf.MEMBER_FILE) is not None


def settings_without_effect(host: Host, unit: UnitState) -> tuple[str, ...]:
    """The operator's settings for etcd's unit that etcd.env overrides."""
    env = host.overlay.laid(etcdconf.ENV_FILE)
    return () if env is None else etcd_overrides.without_effect(unit.runs, env.reveal())
