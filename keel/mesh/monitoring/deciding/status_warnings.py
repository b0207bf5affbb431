"""Decides which warnings about the mesh apply, and adds those about etcd. Pure."""

from collections.abc import Iterable, Iterator
from datetime import datetime

from keel.formats import codec
from keel.mesh.monitoring.deciding import (
    causes,
    clock_warnings,
    disaster_remedies,
    disk_warnings,
    etcd_warnings,
    local_warnings,
    path_warnings,
    service_status,
    silent_members,
    site_outage,
)
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.deciding.situation import COPIED_KEY, situations
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node.unit_states import owner_remedy
from keel.spec.model import Spec
from keel.values.record_types import replace


def warnings(spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime) -> tuple[Problem, ...]:
    """Return all current warnings. Status, alerts and metrics use the same list."""
    return explain(detect(spec, mesh, etcd, now), mesh, etcd, now)


def explain(
    problems: Iterable[Problem],
    mesh: MeshReport,
    etcd: EtcdReport,
    now: datetime,
    *,
    is_doctor: bool = False,
) -> tuple[Problem, ...]:
    """Return the problems in their order, with their causes and their next steps."""
    marked = causes.mark(situations(problems, mesh, etcd, now))
    found = situations(marked, mesh, etcd, now, is_doctor=is_doctor)
    return tuple(map(disaster_remedies.with_remedy_of_table, found))


def detect(spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime) -> tuple[Problem, ...]:
    """Return the warnings, still without the remedies for disasters."""
    found = etcd_warnings.add_to(mesh_warnings(spec, mesh, now), spec, mesh, etcd, now)
    found = site_outage.add_to(found, mesh, etcd, now)
    found = tuple(silent_members.with_severity(one, mesh, etcd) for one in found)
    found += tuple(disk_warnings.warnings(mesh.node.view, etcd))
    found += tuple(service_status.warnings(mesh, etcd))
    if etcd.unverified_successor and mesh.node.me:
        return (_replaced_signer(etcd.unverified_successor), *found)
    return found


def _replaced_signer(successor: str) -> Problem:
    text = (
        f"{successor} acts as the signer in place of this node, but this node has missed too many"
        " changes to verify that"
    )
    return replace(warn(Code.SIGNER_MOVED, subject=successor), text=text)


def mesh_warnings(spec: Spec, mesh: MeshReport, now: datetime) -> list[Problem]:
    """Return the warnings that do not concern the etcd cluster.

    Faults in this node's network come first, because they make every other member appear down.
    """
    node = mesh.node
    found = _interface(spec, mesh)
    if (owner := node.wireguard_key_owner) and node.me:
        detail = f"this node has a copy of the WireGuard key of {owner.display}"
        found.append(
            warn(Code.WIREGUARD_KEY_TWICE, subject=node.name, detail=detail, reason=COPIED_KEY)
        )
    if mesh.units.is_held:
        found.append(warn(Code.PACKAGE_UNFINISHED))
    elif mesh.device is not None and not mesh.units.listens:
        found.append(warn(Code.CHANNEL_DOWN))
    for unit, why in mesh.failing_services.items():
        found.append(warn(Code.CHANNEL_FAILS, subject=unit, detail=why, remedy=owner_remedy(why)))
    if removed := mesh.removed:
        found.append(warn(Code.NODE_REMOVED, detail=removed.summary()))
    found += silent_members.all_silent(mesh, now)
    for report in mesh.members:
        found += _member_warnings(mesh, report, now)
    found += silent_members.unresolved_names(mesh, now)
    found += _blocks(mesh)
    for clash in node.view.warnings:
        name = node.name_of(clash.subject)
        found.append(warn(Code(clash.code), subject=name, detail=clash.text))
    for key, time in mesh.tend_silent_since.items():
        found.append(
            warn(Code.TEND_SILENT, subject=node.name_of(key), detail=codec.time_text(time))
        )
    for unit, why in mesh.units.wrong.items():
        found.append(warn(Code.UNIT_IDLE, subject=unit, detail=why, remedy=mesh.units.remedy(unit)))
    return [*found, *local_warnings.warnings(spec, mesh), *disk_warnings.low_elsewhere(mesh)]


def _interface(spec: Spec, mesh: MeshReport) -> list[Problem]:
    wanted = spec.network.wireguard
    device = mesh.device
    node = mesh.node
    if device is None:
        return [warn(Code.INTERFACE_MISSING, subject=wanted.interface)]
    changes = []
    if node.address not in device.addresses:
        changes.append(f"the address {node.address} is missing")
    if device.key != node.identity.wireguard.public:
        changes.append("the key is not this node's key")
    if device.port != wanted.port:
        changes.append(f"the UDP port is {device.port} instead of {wanted.port}")
    detail = ", ".join(changes)
    return (
        [warn(Code.INTERFACE_CHANGED, subject=wanted.interface, detail=detail)] if changes else []
    )


def _member_warnings(mesh: MeshReport, report: MemberReport, now: datetime) -> Iterator[Problem]:
    if report.small_packets_only and report.state is not Liveness.DOWN:
        yield path_warnings.small_packets_only(mesh, report.member)
    elif report.state is not Liveness.UP:
        yield silent_members.warning_about(mesh, report, now)
    yield from clock_warnings.warning_about(mesh, report)


def _blocks(mesh: MeshReport) -> Iterator[Problem]:
    view = mesh.node.view
    for block in mesh.node.trust.blocks:
        if blocked := view.by_key(block.key):
            yield warn(Code.MEMBER_BLOCKED, subject=blocked.display)
