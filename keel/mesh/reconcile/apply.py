"""`keel spec apply` and `keel diff`: compare this node with its spec, and make it match.

A change to the network comes first, then the rest of the mesh, and then etcd.
"""

from collections.abc import Iterable

from msgspec import Struct

from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import service as local_etcd, start_guard
from keel.mesh.etcdstate import files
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
    units,
)
from keel.mesh.node.pending_change import PendingChange, settings_of
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import diff, service_credentials, spec_plan
from keel.mesh.reconcile.diff import Action
from keel.mesh.reconcile.settings_table import Setting
from keel.mesh.reconcile.spec_plan import SpecPlan
from keel.mesh.services import units as service_units
from keel.mesh.wireguard import access_checks, commit_confirm, tunnel
from keel.ports import Host
from keel.results.errors import Refused, after_change
from keel.results.outcome import Done, Incomplete, Plan, Step
from keel.spec.model import Spec
from keel.values.record_types import replace


class Applied(Struct, frozen=True, kw_only=True):
    """The work that `apply` has done, and the work that it could not complete."""

    steps: tuple[Step, ...] = ()
    """The completed steps."""
    left: Plan = Plan()
    """The work on etcd that has to wait."""
    settings: tuple[Setting, ...] = ()
    """The table of settings before the change."""
    restart_due: bool = False
    """etcd is still running with older settings."""
    waiting: Incomplete[PendingChange] | None = None
    """A network change that only the operator can confirm. The rest was not applied."""


def compare(host: Host) -> SpecPlan:
    """Compare this node with its spec. This changes nothing."""
    found = spec_plan.make(host, spec_file.read_strict(host))
    if store.load(host) is None:
        return found
    failures = files.load_failures(host).entries
    renewing = (tend_steps.RENEWAL.name, tend_steps.SERVED.name)
    renewals = [f.text for f in failures if f.subject in renewing]
    certificates = etcd_status.certificates(State(host))
    expiries = {kind: certificate.not_valid_after_utc for kind, certificate in certificates}
    expiries.pop(ROOT, None)  # No pass renews a root. Status warns of its expiry.
    expiring = diff.certificate_differences(renewals, expiries, host.clock.now())
    return replace(found, differences=(*found.differences, *expiring))


def refuse_unsuitable(host: Host, spec: Spec, settings: Iterable[Setting]) -> None:
    """Refuse a setting that this member cannot use. `keel spec check` must agree with `apply`."""
    for setting in settings:
        if isinstance(setting.obstacle, Refused):
            raise setting.obstacle
    access_checks.refuse_unsuitable(host, spec)
    service_credentials.refuse_unsuitable(host, spec)


def check(host: Host, spec: Spec) -> SpecPlan:
    """Refuse a spec that cannot be applied to this node. Return the plan that would apply it."""
    found = spec_plan.make(host, spec)
    refuse_unsuitable(host, spec, found.settings)
    units.refuse_blocked(host)
    return found


def apply(host: Host) -> Done[Applied]:
    """Apply the spec. If the network changes, the rest is applied after the confirmation."""
    spec = spec_file.read_strict(host)
    node = store.load(host)
    if node is None:
        return Done(value=Applied())
    found = check(host, spec)
    host.begin(found.plan)
    installed = tuple(step for step in found.plan.steps if step.action == Action.INSTALL_UNITS)
    if installed:
        with store.locked(host):
            host.installation.complete(etcd=self_record.is_capable(host, spec))
    with after_change(changed=bool(installed)):
        network = _change_network(host, spec)
    if isinstance(network, Incomplete):
        return Done(value=Applied(waiting=network))
    with after_change(changed=bool(installed or network)):
        steps = tuple(dict.fromkeys((*installed, *network, *_apply_mesh(host, spec))))
        for_services = _provide_credentials(host, spec, steps)
    if not spec_plan.manages_etcd(spec, node):
        return _done(Applied(steps=steps, left=for_services, settings=found.settings))
    with after_change(changed=bool(steps)), store.between_passes(host):
        etcd = _apply_etcd(host, spec, node)
    left = Plan.of(etcd.left, for_services)
    return _done(replace(etcd, steps=(*steps, *etcd.steps), left=left, settings=found.settings))


def _provide_credentials(host: Host, spec: Spec, steps: Iterable[Step]) -> Plan:
    if not any(step.action == Action.SERVICES for step in steps):
        return Plan()
    with after_change(), store.between_passes(host):
        return Plan(waiting=service_credentials.provide(State(host, store.require(host), spec)))


def _apply_etcd(host: Host, spec: Spec, node: Node) -> Applied:
    steps = local_etcd.plan(State(host, node, spec)).steps
    with after_change(changed=bool(steps)):
        spec_file.update_cache(host)  # The passes use the cache if the spec is broken later.
        left = local_etcd.reconcile(host, node)
        if start_guard.restart_due(host):
            waiting = restart.restart(host, node)
            if waiting in (None, restart.NOT_SERVING_YET):
                steps += (spec_plan.RESTART,)
                units.trigger_sync(host)  # The sync announces the new quota.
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
        if due & {Action.KEEP_CHANNELS, Action.SERVICES}:
            spec_file.update_cache(host)
        announced = self_record.refresh(host, net_settings.in_force(host, spec), node)
        service_units.maintain(host, spec, announced)
        if Action.ANNOUNCE in due or announced.roster != node.roster:
            units.trigger_sync(host)  # Other members may inherit a setting.
    # `update` reports its own failure. The step counts as completed only if the file has changed.
    if not hosts_file.update(host, spec, node):
        steps = tuple(step for step in steps if step.action != Action.WRITE_HOSTS)
    if Action.ENABLE in due:  # This is outside the lock, because the started units take it.
        units.start_units(host)
    return steps
