"""`keel spec apply` and `keel diff`: compare this node with its spec, and make it match.

A change to the network comes first, then the rest of the mesh, and then etcd.
"""

from msgspec import Struct

from keel.errors import Refused, after_change
from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import (
    ipv4_loopback,
    quota,
    service as local_etcd,
    start_guard,
)
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding.etcd_report import ROOT
from keel.mesh.monitoring.observing import etcd_status
from keel.mesh.node import (
    hosts_file,
    net_settings,
    self_record,
    spec_file,
    store,
    tend_steps,
    unit_quota,
    units,
)
from keel.mesh.node.pending_change import PendingChange, settings_of
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import diff, spec_plan
from keel.mesh.reconcile.diff import Action, Difference
from keel.mesh.wireguard import access_checks, commit_confirm, tunnel
from keel.outcome import Done, Incomplete, Plan, Step
from keel.ports import Host
from keel.record_types import replace
from keel.spec.model import Overlay, Spec
from keel.types import Mode

INTERFACE = "network.wireguard.interface"


class Applied(Struct, frozen=True, kw_only=True):
    """The work that `apply` has done, and the work that it could not complete."""

    steps: tuple[Step, ...] = ()
    """The completed steps."""
    left: Plan = Plan()
    """The work on etcd that has to wait."""
    restart_due: bool = False
    """etcd is still running with older settings."""
    waiting: Incomplete[PendingChange] | None = None
    """A network change that only the operator can confirm. The rest was not applied."""


def differences(host: Host) -> tuple[Difference, ...]:
    """Return the differences between this node and its spec. This changes nothing."""
    spec = spec_file.read_strict(host)
    node = store.load(host)
    if node is None:
        return ()
    interface = spec_file.load(host).network.wireguard.interface  # See fixed_differences.
    spec = net_settings.with_settings(spec, replace(settings_of(spec), interface=interface))
    failures = files.load_failures(host).entries
    renewing = (tend_steps.RENEWAL.name, tend_steps.SERVED.name)
    renewals = [f.text for f in failures if f.subject in renewing]
    certificates = etcd_status.certificates(State(host))
    expiries = {kind: certificate.not_valid_after_utc for kind, certificate in certificates}
    expiries.pop(ROOT, None)  # No pass renews a root. Status warns of its expiry.
    return (
        *spec_plan.make(host, spec, node).differences,
        *diff.certificate_differences(renewals, expiries, host.clock.now()),
    )


def fixed_differences(host: Host, spec: Spec) -> tuple[Difference, ...]:
    """Return the differences that `apply` cannot remove, and ignores."""
    node = store.load(host)
    me = node.me if node else None
    if me is None:
        return ()
    rows: list[tuple[str, str, str]] = [("node.name", me.name, spec.node.name or me.name)]
    if (settings := net_settings.load(host)) and settings.interface:
        rows.append((INTERFACE, settings.interface, spec.network.wireguard.interface))
    if files.load_cluster(host).stage is not Stage.IDLE:
        rows.append(("installation.mode", Mode.CLOUD_ADVANCED.value, spec.installation.mode.value))
        if local_etcd.is_installed(host):  # Until then, the tend has yet to enable etcd.
            rows.append(("overlays.etcd", Overlay.ENABLED.value, spec.overlays.etcd.value))
        stated = spec.etcd.stated("quota_mb")
        if stated and (overriding := unit_quota.of_operator(host)):
            rows.append(("etcd.quota_mb", str(overriding), str(stated)))
    return tuple(
        Difference(name, now, wanted) for name, now, wanted in sorted(rows) if now != wanted
    )


def refuse_unsuitable(host: Host, spec: Spec) -> None:
    """Refuse a setting that this member cannot use. `keel spec check` must agree with `apply`."""
    refuse_interface(host, spec)
    ipv4_loopback.refuse_taken_port(host, spec)
    quota.refuse_unusable(host, spec)
    access_checks.refuse_unsuitable(host, spec)


def refuse_interface(host: Host, spec: Spec) -> None:
    """Refuse a spec that renames a member's interface. The old interface would stay in use."""
    for item in fixed_differences(host, spec):
        if item.name == INTERFACE:
            raise Refused(
                "interface-fixed",
                f"{INTERFACE}: cannot rename the interface {item.now} while this node is a member",
                f"set the value back to {item.now}. To use another name, run `keel mesh leave`"
                " and join again",
            )


def check(host: Host, spec: Spec, node: Node) -> Plan:
    """Refuse a spec that cannot be applied to this node. Return the steps that would apply it."""
    refuse_unsuitable(host, spec)
    units.refuse_masked(host)
    return spec_plan.make(host, spec, node).plan


def apply(host: Host) -> Done[Applied]:
    """Apply the spec. If the network changes, the rest is applied after the confirmation."""
    spec = spec_file.read_strict(host)
    node = store.load(host)
    if node is None:
        return Done(value=Applied())
    host.begin(check(host, spec, node))
    network = _change_network(host, spec)
    if isinstance(network, Incomplete):
        return Done(value=Applied(waiting=network))
    with after_change(changed=bool(network)):
        steps = tuple(dict.fromkeys((*network, *_apply_mesh(host, spec))))
    if not spec_plan.manages_etcd(spec, node):
        return _done(Applied(steps=steps))
    with after_change(changed=bool(steps)), store.between_passes(host):
        etcd = _apply_etcd(host, spec, node)
    return _done(replace(etcd, steps=(*steps, *etcd.steps)))


def _apply_etcd(host: Host, spec: Spec, node: Node) -> Applied:
    steps = local_etcd.plan(State(host, node, spec)).steps
    with after_change(changed=bool(steps)):
        spec_file.update_cache(host)  # The passes use the cache if the spec is broken later.
        left = local_etcd.reconcile(host, node)
        if start_guard.restart_due(host):
            waiting = restart.restart(host, node)
            if waiting in (None, restart.NOT_SERVING_YET):
                steps += (spec_plan.RESTART,)
                units.kick_sync(host)  # The sync announces the new quota.
            if waiting is not None:
                left = replace(left, waiting=(*left.waiting, waiting))
    return Applied(steps=steps, left=left, restart_due=start_guard.restart_due(host))


def _done(applied: Applied) -> Done[Applied]:
    return Done(value=applied, changed=tuple(step.text for step in applied.steps))


def _change_network(host: Host, spec: Spec) -> tuple[Step, ...] | Incomplete[PendingChange]:
    """Change the settings of keel.mesh.node.net_settings, and return the steps that were taken.

    The change must be confirmed, unless this node has no other member from which to be cut off.
    """
    with commit_confirm.changing(host) as node:
        steps = diff.decide(spec, spec_plan.observe(host, spec, node)).steps
        included = (Action.RESET, Action.WRITE_CHANNEL, Action.RAISE)
        changed = tuple(step for step in steps if step.action in included)
        if not any(step.action == Action.RESET for step in steps):
            return ()
        if not others(node):
            net_settings.save(host, settings_of(spec))
            commit_confirm.apply_state(host, spec)
            return changed
    return commit_confirm.change_settings(host, spec) or changed


def _apply_mesh(host: Host, spec: Spec) -> tuple[Step, ...]:
    with store.locked_node(host) as node:
        steps = diff.decide(spec, spec_plan.observe(host, spec, node)).steps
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
        announced = self_record.refresh(host, net_settings.in_force(host, spec), node)
        if Action.ANNOUNCE in due or announced.roster != node.roster:
            units.kick_sync(host)  # Other members may inherit a setting.
    if not hosts_file.update(host, spec, node):  # A failure was reported, and is no completed step.
        steps = tuple(step for step in steps if step.action != Action.WRITE_HOSTS)
    if Action.ENABLE in due:  # This is outside the lock, because the started units take it.
        units.start_units(host)
    return steps
