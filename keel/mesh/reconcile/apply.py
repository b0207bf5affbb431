"""`keel spec apply` and `keel diff`: make this node match its spec, first the mesh, then etcd."""

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd, start_guard
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import etcd_status
from keel.mesh.node import net_settings, self_record, spec_file, store, units
from keel.mesh.node.pending_change import PendingChange, settings_of
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import diff, tend
from keel.mesh.reconcile.diff import Action, Difference, NodeView
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.outcome import Done, Incomplete, Plan
from keel.ports import Host
from keel.record_types import replace
from keel.spec.model import Overlay, Spec
from keel.types import Mode
from keel.unit_names import ENABLED_UNITS, ETCD_UNIT

INTERFACE = "network.wireguard.interface"


class Applied(Struct, frozen=True, kw_only=True):
    """`left`: what waits for others. `restart_due`: etcd runs with older settings. `waiting`: a
    change to the network that only the operator confirms; the rest of apply comes after it."""

    left: Plan = Plan()
    restart_due: bool = False
    waiting: Incomplete[PendingChange] | None = None


def differences(host: Host) -> tuple[Difference, ...]:
    """Where this node differs from its spec; changes nothing."""
    spec, node = spec_file.read_strict(host), store.load(host)
    if node is None:
        return ()
    interface = spec_file.load(host).network.wireguard.interface  # see fixed_differences
    spec = net_settings.with_settings(spec, replace(settings_of(spec), interface=interface))
    failures = files.load_failures(host).entries
    renewals = [f.text for f in failures if f.subject in tend.RENEWAL_STEPS]
    ends = {kind: cert.not_valid_after_utc for kind, cert in etcd_status.certificates(State(host))}
    ends.pop(etcd_status.ROOT, None)  # no pass renews a root; status warns of its end
    return (
        *diff.differences(spec, _observe(host, spec, node)),
        *diff.etcd_differences(_etcd_plan(host, spec, node)),
        *diff.certificate_differences(renewals, ends, host.clock.now()),
    )


def fixed_differences(host: Host, spec: Spec) -> tuple[Difference, ...]:
    """The differences in settings that a member cannot change. Apply leaves them alone."""
    node = store.load(host)
    me = node.me if node else None
    if me is None:
        return ()
    rows: list[tuple[str, str, str]] = [("node.name", me.name, spec.node.name or me.name)]
    if (settings := net_settings.load(host)) and settings.interface:
        rows.append((INTERFACE, settings.interface, spec.network.wireguard.interface))
    if files.load_cluster(host).stage is not Stage.IDLE:
        rows.append(("installation.mode", Mode.CLOUD_ADVANCED.value, spec.installation.mode.value))
        rows.append(("overlays.etcd", Overlay.ENABLED.value, spec.overlays.etcd.value))
    return tuple(
        Difference(name, now, wanted) for name, now, wanted in sorted(rows) if now != wanted
    )


def refuse_interface(host: Host, spec: Spec) -> None:
    """Refuse a spec that renames a member's interface: only half of the node would follow."""
    for item in fixed_differences(host, spec):
        if item.name == INTERFACE:
            raise Refused(
                "interface-fixed",
                f"{INTERFACE}: this node is a member over {item.now}, and a member keeps its"
                " interface",
                f"set it back to {item.now}; for another one `keel mesh leave`, then join again",
            )


def _plan(host: Host, spec: Spec, node: Node) -> Plan:
    etcd = _etcd_plan(host, spec, node)
    writes = any(step.action == local_plan.Action.WRITE_DROP_IN for step in etcd.steps)
    due = spec.etcd_enabled and start_guard.restart_due(host, about_to_change=writes)
    restarts = Plan.of((due, "restart", ETCD_UNIT, "once no other voter objects: newer settings"))
    return Plan.of(diff.decide(spec, _observe(host, spec, node)), etcd, restarts)


def apply(host: Host) -> Done[Applied]:
    """A change to the network goes first, and the rest only once that is confirmed."""
    spec, node = spec_file.read_strict(host), store.load(host)
    if node is None:
        return Done(value=Applied())
    refuse_interface(host, spec)
    units.refuse_masked(host)
    host.begin(_plan(host, spec, node))
    network = _change_network(host, spec)
    if isinstance(network, Incomplete):
        return Done(value=Applied(waiting=network))
    changed = list(dict.fromkeys((*network, *_apply_mesh(host, spec))))
    if not spec.etcd_enabled:
        return Done(value=Applied(), changed=tuple(changed))
    with store.between_passes(host):
        before = _etcd_plan(host, spec, node)
        left = local_etcd.reconcile(host, node)
        changed += [step.text for step in before.steps]
        if start_guard.restart_due(host):
            waiting = restart.restart(host, node)
            if waiting is None:
                changed.append("restart etcd.service: it ran with older settings")
            else:
                left = replace(left, waiting=(*left.waiting, waiting))
    due = start_guard.restart_due(host)
    return Done(value=Applied(left=left, restart_due=due), changed=tuple(changed))


def _change_network(host: Host, spec: Spec) -> tuple[str, ...] | Incomplete[PendingChange]:
    """Change port, MTU and endpoints, and describe what was done. It has to be confirmed, unless
    there is no other member to be cut off from."""
    with commit_confirm.changing(host) as node:
        steps = diff.decide(spec, _observe(host, spec, node)).steps
        included = (Action.RESET, Action.WRITE_CHANNEL, Action.RAISE)
        changed = tuple(step.text for step in steps if step.action in included)
        if not any(step.action == Action.RESET for step in steps):
            return ()
        if not others(node):
            net_settings.save(host, settings_of(spec))
            commit_confirm.apply_state(host, spec)
            return changed
    return commit_confirm.change_settings(host, spec) or changed


def _apply_mesh(host: Host, spec: Spec) -> tuple[str, ...]:
    with store.locked_node(host) as node:
        steps = diff.decide(spec, _observe(host, spec, node)).steps
        due = {step.action for step in steps}
        if Action.WRITE_CHANNEL in due:
            units.install_channel_address(host, node.address)
        if Action.RAISE in due:
            tunnel.bring_up(host, spec, node)
        if Action.BOUND_TCP in due:
            host.machine.bound_tcp()
        if Action.UNBOUND_TCP in due:
            host.machine.unbound_tcp()
        if Action.KEEP_CHANNELS in due:
            spec_file.update_cache(host)
    if Action.ENABLE in due:  # outside the lock, which the started units take
        units.start_units(host)
    return tuple(step.text for step in steps)


def _observe(host: Host, spec: Spec, node: Node) -> NodeView:
    return NodeView(
        address=node.address,
        device=host.wireguard.show(spec.network.wireguard.interface),
        tcp_bound=host.machine.tcp_bound_now(),
        capability=self_record.own_capability(host, spec),
        units=dict(zip(ENABLED_UNITS, host.units.states(*ENABLED_UNITS), strict=True)),
        channel_drop_in=host.files.read(host.paths.channel_drop_in),
        in_force=net_settings.load(host),
        channels_kept=bool(spec.unread) or spec_file.cached_monitor(host) == spec.monitor,
    )


def _etcd_plan(host: Host, spec: Spec, node: Node) -> Plan:
    """Until the spec enables etcd, only the tend looks after it."""
    return local_etcd.plan(State(host, node, spec)) if spec.etcd_enabled else Plan()
