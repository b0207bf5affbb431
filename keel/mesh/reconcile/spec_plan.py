"""Observes a node, and makes the one plan that leads from that node to its spec. Read-only.

Invariants:
* `keel diff` shows the plan's differences, and `keel spec apply` takes its steps. Every step has a
  difference, so `apply` changes nothing while `diff` is empty. Like any sync, it may still update
  the self record and the spec's cache.
* (D1) The status names the differences that only `apply` removes, and the settings that have an
  obstacle. It finds them in the same way as `keel diff`.
"""

from msgspec import Struct

from keel.mesh.etcd.local import service as local_etcd, status as local_status
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.node import hosts_file, net_settings, self_record, spec_file, store
from keel.mesh.node.pending_change import settings_of
from keel.mesh.node.store import Node
from keel.mesh.reconcile import diff, service_credentials, settings_table
from keel.mesh.reconcile.diff import Difference, NodeView
from keel.mesh.reconcile.settings_table import Setting
from keel.mesh.services import units as service_units
from keel.places.unit_names import ENABLED_UNITS, ETCD_UNIT
from keel.ports import Host
from keel.results.errors import KeelError
from keel.results.outcome import Plan, Step
from keel.spec.model import Spec
from keel.values.record_types import replace

RESTART = Step(action="restart", subject=ETCD_UNIT, why="restart etcd with the new settings")
OTHER_SETTINGS = Difference("etcd.settings", "outdated", "loaded by a restart")
"""The difference if a restart is due for another reason than the spec, such as a new keel."""


class SpecPlan(Struct, frozen=True):
    differences: tuple[Difference, ...] = ()
    plan: Plan = Plan()
    settings: tuple[Setting, ...] = ()


def manages_etcd(spec: Spec, node: Node) -> bool:
    """Until the spec enables etcd, and after this node's removal, only the tend manages etcd."""
    return spec.etcd_enabled and not node.is_removed


def make(host: Host, spec: Spec) -> SpecPlan:
    """Outside a mesh, the plan is empty."""
    node = store.load(host)
    if node is None:
        return SpecPlan()
    state = State(host, node, spec)
    possible = _with_present_interface(host, spec)
    view = observe(host, possible, node)
    differences, plan = diff.differences(possible, view), diff.decide(possible, view)
    of_node = (*settings_table.of_node(state, spec, view), *settings_table.of_services(host, spec))
    if not manages_etcd(spec, node):
        return SpecPlan(differences, plan, of_node)
    own, unit = local_status.ask_local(host), host.units.state(ETCD_UNIT)
    etcd = local_etcd.plan(state, own, unit)
    of_etcd = settings_table.of_etcd(state, own.status, unit)
    unloaded = _unloaded(of_etcd) if local_etcd.needs_restart(state, own.status, unit) else ()
    restart = f"{RESTART.why} if no other voter objects"
    return SpecPlan(
        (*differences, *diff.etcd_differences(etcd), *unloaded),
        Plan.of(plan, etcd, (bool(unloaded), RESTART.action, RESTART.subject, restart)),
        (*of_node, *of_etcd),
    )


def settings(host: Host, spec: Spec) -> tuple[Setting, ...]:
    """Return only the table of settings. Unlike a plan, it exists even if etcd may not start."""
    node = store.load(host)
    if node is None:
        return ()
    state = State(host, node, spec)
    view = observe(host, _with_present_interface(host, spec), node)
    of_node = tuple(settings_table.of_node(state, spec, view))
    if not manages_etcd(spec, node):
        return of_node
    own, unit = local_status.ask_local(host), host.units.state(ETCD_UNIT)
    return (*of_node, *settings_table.of_etcd(state, own.status, unit))


def _with_present_interface(host: Host, spec: Spec) -> Spec:
    interface = net_settings.in_force(host, spec).network.wireguard.interface  # It keeps its name.
    return net_settings.with_settings(spec, replace(settings_of(spec), interface=interface))


def observe(host: Host, spec: Spec, node: Node) -> NodeView:
    return NodeView(
        address=node.address,
        device=host.wireguard.show(spec.network.wireguard.interface),
        tcp_bound=host.machine.tcp_bound_now(),
        capability=self_record.own_capability(host, spec),
        units=dict(zip(ENABLED_UNITS, host.units.states(*ENABLED_UNITS), strict=True)),
        channel_drop_in=host.files.read(host.paths.channel_drop_in),
        bbr=host.wireguard.bbr(spec.network.wireguard.interface),
        in_force=net_settings.load(host),
        awaits_confirmation=store.change_is_pending(host),
        channels_kept=bool(spec.unread) or spec_file.cached_monitor(host) == spec.monitor,
        facts=node.me.facts if node.me else None,
        units_outdated=_are_units_outdated(host, spec),
        hosts_outdated=hosts_file.is_outdated(host, spec, node),
        services_outdated=service_units.is_outdated(host, spec)
        or service_credentials.is_outdated(State(host, node, spec)),
    )


def _are_units_outdated(host: Host, spec: Spec) -> bool:
    return not host.installation.is_current(etcd=self_record.is_capable(host, spec))


def with_unapplied(state: State, mesh: MeshReport, etcd: EtcdReport) -> MeshReport:
    """Add the settings that wait for `apply` to the status (D1). This starts no program."""
    try:
        return replace(mesh, unapplied=_unapplied(state, mesh, etcd))
    except KeelError:
        return mesh  # A broken spec and a damaged file have warnings of their own.


def _unapplied(state: State, mesh: MeshReport, etcd: EtcdReport) -> tuple[str, ...]:
    spec = spec_file.read_strict(state.host)
    view = NodeView(
        address=mesh.node.address,
        device=mesh.device,
        tcp_bound=mesh.tcp_bound,
        capability=self_record.own_capability(state.host, spec),
        units={},
        channel_drop_in=None,
        in_force=settings_of(state.spec),
    )
    names = [one.name for one in settings_table.of_node(state, spec, view)]
    if _are_units_outdated(state.host, spec):
        names.append(diff.UNITS)
    if spec.etcd_enabled:
        of_etcd = settings_table.of_etcd(state, etcd.status, mesh.units.etcd)
        names += [one.name for one in of_etcd if one.obstacle]
        if local_etcd.needs_restart(state, etcd.status, mesh.units.etcd):
            names += [one.name for one in _unloaded(of_etcd)]
    return tuple(dict.fromkeys(names))


def _unloaded(of_etcd: tuple[Setting, ...]) -> tuple[Difference, ...]:
    """Return the differences that a due restart of etcd removes."""
    outdated = (one for one in of_etcd if one.is_outdated)
    named = tuple(Difference(one.name, str(one.in_force), str(one.wanted)) for one in outdated)
    return named or (OTHER_SETTINGS,)
