"""Making this node what its spec says.

First the mesh's ground, then what etcd needs. An etcd that runs with older settings is restarted
when the other voters agree.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from keel.errors import Refused
from keel.mesh.etcdca import renew
from keel.mesh.etcdcluster import restart
from keel.mesh.etcdconf import localetcd, localetcdplan, prestart
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.monitoring import etcdstatus
from keel.mesh.node import netsettings, selfrecord, specfile, store
from keel.mesh.node.pendingchange import PendingChange, settings_of
from keel.mesh.node.specfile import load, wanted
from keel.mesh.node.store import Node, others
from keel.mesh.node.units import lay_channel, start_units
from keel.mesh.reconcile import diff
from keel.mesh.reconcile.diff import Action, Difference, NodeView
from keel.mesh.wireguard import commitconfirm, tunnel
from keel.outcome import Done, Incomplete, Plan, Step
from keel.ports import Host
from keel.spec.model import Spec
from keel.unitnames import ETCD_UNIT, LASTING

INTERFACE = "network.wireguard.interface"
_RAISED = (Action.RESET, Action.WRITE_CHANNEL, Action.RAISE)
"""What raising the interface does in one."""


class Applied(Struct, frozen=True, kw_only=True):
    """`left`: what waits for others. `restart_due`: etcd runs with older settings. `waiting`: a
    change to the network that only the operator confirms; the rest of apply comes after it."""

    left: Plan = Plan()
    restart_due: bool = False
    waiting: Incomplete[PendingChange] | None = None


def differences(host: Host) -> tuple[Difference, ...]:
    """Where this node differs from its spec; changes nothing."""
    spec, node = wanted(host), store.load(host)
    if node is None:
        return ()
    held = replace(spec.network.wireguard, interface=load(host).network.wireguard.interface)
    spec = replace(spec, network=replace(spec.network, wireguard=held))
    return (
        *diff.differences(spec, _observe(host, spec, node)),
        *diff.etcd_differences(_etcd_plan(host, spec, node)),
        *_certificates(host),
    )


def _certificates(host: Host) -> tuple[Difference, ...]:
    failures = [
        one.text
        for one in files.load_failures(host).entries
        if one.subject in (renew.RENEWAL, renew.SERVED)
    ]
    ends = {  # a root's is a warning: nothing makes it so
        one.kind: one.not_after
        for one in etcdstatus.certificates(State(host))
        if one.kind != etcdstatus.ROOT
    }
    return diff.certificate_differences(failures, ends, host.clock.now())


def fixed(host: Host, spec: Spec) -> tuple[Difference, ...]:
    """Where the spec wants what this member cannot become any more."""
    node = store.load(host)
    me = node.view.by_key(node.key) if node else None
    if me is None:
        return ()
    settled = netsettings.load(host)
    interface = settled.interface if settled else None
    in_cluster = files.load_cluster(host).stage is not Stage.IDLE
    return diff.fixed_differences(spec, me.name, interface, in_cluster=in_cluster)


def refuse_interface(host: Host, spec: Spec) -> None:
    """Refused `interface-fixed` when a member's spec names another interface than the one it has:
    half of it would change."""
    for item in fixed(host, spec):
        if item.name == INTERFACE:
            raise Refused(
                "interface-fixed",
                f"{INTERFACE}: this node is a member over {item.now}, and a member keeps its"
                " interface",
                f"set it back to {item.now}; for another one `keel mesh leave`, then join again",
            )


def _plan(host: Host, spec: Spec, node: Node) -> Plan:
    etcd = _etcd_plan(host, spec, node)
    writes = any(step.action == localetcdplan.Action.WRITE_DROP_IN for step in etcd.steps)
    due = spec.etcd_enabled and prestart.restart_due(host, written_anew=writes)
    restarts = Plan.of((due, "restart", ETCD_UNIT, "once no other voter objects: newer settings"))
    return diff.decide(spec, _observe(host, spec, node)).then(etcd, restarts)


def apply(host: Host) -> Done[Applied]:
    """This node as its spec wants it; `changed` names what this run changed. Refused (window-open,
    window-unconfirmed, interface-fixed); what a window guards goes first, and the rest only once it
    is confirmed."""
    spec, node = wanted(host), store.load(host)
    if node is None:
        return Done(value=Applied())
    refuse_interface(host, spec)
    host.begin(_plan(host, spec, node))
    reset = _apply_reset(host, spec)
    if isinstance(reset, Incomplete):
        return Done(value=Applied(waiting=reset))
    changed = list(dict.fromkeys((*reset, *_apply_ground(host, spec))))
    if not spec.etcd_enabled:
        return Done(value=Applied(), changed=tuple(changed))
    with store.between_passes(host):
        before = _etcd_plan(host, spec, node)
        left = localetcd.reconcile(host, node)
        changed += [_said(step) for step in before.steps]
        if prestart.restart_due(host):
            waiting = restart.restart(host, node)
            if waiting is None:
                changed.append("restart etcd.service: it ran with older settings")
            else:
                left = replace(left, waiting=(*left.waiting, waiting))
    due = prestart.restart_due(host)
    return Done(value=Applied(left=left, restart_due=due), changed=tuple(changed))


def _apply_reset(host: Host, spec: Spec) -> tuple[str, ...] | Incomplete[PendingChange]:
    """The settings that the others see of this node, under a window, and with them the rest of the
    interface; where there are no others, nobody can be cut off. What was done, in words."""
    with store.locked(host, "the mesh"):
        node = store.require(host)
        commitconfirm.refuse_pending(host)
        steps = diff.decide(spec, _observe(host, spec, node)).steps
        said = tuple(_said(step) for step in steps if step.action in _RAISED)
        if not any(step.action == Action.RESET for step in steps):
            return ()
        if not others(node):
            netsettings.save(host, settings_of(spec))
            commitconfirm.put_right(host, spec)
            return said
    return commitconfirm.reset(host, spec) or said


def _apply_ground(host: Host, spec: Spec) -> tuple[str, ...]:
    with store.locked(host, "the mesh"):
        node = store.require(host)
        steps = diff.decide(spec, _observe(host, spec, node)).steps
        due = {step.action for step in steps}
        if Action.WRITE_CHANNEL in due:
            lay_channel(host, node.address)
        if Action.RAISE in due:
            tunnel.bring_up(host, spec, node, load_invites(host))
        if Action.BOUND_TCP in due:
            host.machine.bound_tcp()
        if Action.UNBOUND_TCP in due:
            host.machine.unbound_tcp()
        if Action.KEEP_CHANNELS in due:
            specfile.keep_known(host)
    if Action.ENABLE in due:  # without the lock: what is started takes it itself
        start_units(host)
    return tuple(_said(step) for step in steps)


def _observe(host: Host, spec: Spec, node: Node) -> NodeView:
    return NodeView(
        address=node.address,
        device=host.wireguard.show(spec.network.wireguard.interface),
        tcp_bound=host.machine.tcp_bound_now(),
        capability=selfrecord.own_capability(host, spec),
        units=dict(zip(LASTING, host.units.states(*LASTING), strict=True)),
        channel_drop_in=host.files.read(host.paths.channel_drop_in),
        settled=netsettings.load(host),
        channels_kept=bool(spec.unread) or specfile.known_monitor(host) == spec.monitor,
    )


def _etcd_plan(host: Host, spec: Spec, node: Node) -> Plan:
    """What etcd's own Plan comes to once the spec enables it; until then the tend sees to it."""
    return localetcd.plan(host, spec, node) if spec.etcd_enabled else Plan()


def _said(step: Step) -> str:
    return f"{step.action} {step.subject}: {step.why}"
