"""Decides which warnings about the mesh apply, and adds those about etcd. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial

from keel import codec
from keel.mesh.lifecycle import removal_policy
from keel.mesh.membership import commands, record_builder
from keel.mesh.membership.members import Member
from keel.mesh.monitoring import (
    causes,
    disaster_advice,
    disk_warnings,
    etcd_warnings,
    path_warnings,
    silent_members,
)
from keel.mesh.monitoring.etcd_status import EtcdReport
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.situation import situations
from keel.mesh.monitoring.status import MemberReport, MeshReport
from keel.mesh.monitoring.warning_catalog import StatusWarning, warn
from keel.mesh.node import units
from keel.record_types import replace
from keel.spec.model import Spec

CLOCK_LIMIT = timedelta(seconds=60)
"""Members reject each other's messages at 300 seconds, so the warning comes well before that."""

COPIED_KEY = (
    "restore this node's own /var/lib/keel/mesh/wireguard.key, then run `keel mesh up`. If that key"
    " is lost, {removal}. Then run `keel mesh leave` on this node, and join again"
)
NEW_KEYS = (
    "{removal}. Then run `keel mesh leave` on {name}, and join {name} again, which creates new keys"
)


def warnings(
    spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime
) -> tuple[StatusWarning, ...]:
    """Return all current warnings. Status, alerts and metrics use the same list."""
    marked = causes.mark(situations(detect(spec, mesh, etcd, now), mesh, etcd, now))
    return tuple(map(disaster_advice.advise, situations(marked, mesh, etcd, now)))


def detect(
    spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime
) -> tuple[StatusWarning, ...]:
    """Return the warnings, still without the remedies for disasters."""
    found = etcd_warnings.add_to(mesh_warnings(spec, mesh, now), spec, mesh, etcd, now)
    found += tuple(disk_warnings.warnings(mesh.node.view, etcd))
    if etcd.unverified_successor and mesh.node.me:
        return (_replaced_signer(etcd.unverified_successor), *found)
    return found


def _replaced_signer(successor: str) -> StatusWarning:
    text = (
        f"{successor} acts as the signer in place of this node, but this node has missed too many"
        " changes to verify that"
    )
    return replace(warn("signer-moved", subject=successor), text=text)


def mesh_warnings(spec: Spec, mesh: MeshReport, now: datetime) -> list[StatusWarning]:
    """Return the warnings that do not concern the etcd cluster.

    Faults in this node's network come first, because they make every other member appear down.
    """
    node = mesh.node
    found = _interface(spec, mesh)
    if (owner := node.wireguard_key_owner) and node.me:
        remedy = COPIED_KEY.format(removal=_how_to_remove(mesh, node.me))
        detail = f"this node has a copy of the WireGuard key of {owner.display}"
        found.append(warn("wireguard-key-twice", subject=node.name, detail=detail, remedy=remedy))
    if mesh.device is not None and not mesh.units.listens:
        found.append(warn("channel-down"))
    if removed := mesh.removed:
        found.append(warn("node-removed", detail=removed.summary()))
    found += silent_members.all_silent(mesh)
    for report in mesh.members:
        found += _member_warnings(mesh, report, now)
    found += _blocks(mesh)
    for clash in node.view.warnings:
        name = node.name_of(clash.subject)
        remedy = ""
        if clash.code == "wireguard-key-twice" and (member := node.view.by_key(clash.subject)):
            remedy = NEW_KEYS.format(name=name, removal=_how_to_remove(mesh, member))
        found.append(warn(clash.code, subject=name, detail=clash.text, remedy=remedy))
    for key, time in mesh.tend_silent_since.items():
        found.append(warn("tend-silent", subject=node.name_of(key), detail=codec.time_text(time)))
    for unit, why in mesh.units.wrong.items():
        unmask = units.unmask_hint(unit, mesh.units.states[unit]) if why == units.MASKED else ""
        found.append(warn("unit-idle", subject=unit, detail=why, remedy=unmask))
    return [*found, *mesh.local_warnings]


def _interface(spec: Spec, mesh: MeshReport) -> list[StatusWarning]:
    wanted = spec.network.wireguard
    device = mesh.device
    node = mesh.node
    if device is None:
        return [warn("interface-missing", subject=wanted.interface)]
    changes = []
    if node.address not in device.addresses:
        changes.append(f"the address {node.address} is missing")
    if device.key != node.identity.wireguard.public:
        changes.append("the key is not this node's key")
    if device.port != wanted.port:
        changes.append(f"the UDP port is {device.port} instead of {wanted.port}")
    detail = ", ".join(changes)
    return [warn("interface-changed", subject=wanted.interface, detail=detail)] if changes else []


def _member_warnings(
    mesh: MeshReport, report: MemberReport, now: datetime
) -> Iterator[StatusWarning]:
    name = report.member.display
    if report.small_packets_only and report.state is not Liveness.DOWN:
        yield path_warnings.small_packets_only(mesh, report.member)
    elif report.state is not Liveness.UP:
        yield silent_members.warning_about(mesh, report, now)
    offset = report.clock_offset
    if offset is not None and abs(offset) >= CLOCK_LIMIT:
        direction = "ahead of" if offset > timedelta() else "behind"
        detail = f"{abs(offset).total_seconds():.0f} s {direction}"
        yield warn("clock-off", subject=name, detail=detail)


def _blocks(mesh: MeshReport) -> Iterator[StatusWarning]:
    view = mesh.node.view
    for block in mesh.node.trust.blocks:
        if blocked := view.by_key(block.key):
            votes = removal_policy.count_text(view.tallies.get(block.key))
            if view.recovery_key is not None:
                votes = "votes do not count in this mesh"
            yield warn("member-blocked", subject=blocked.display, detail=votes)


def _how_to_remove(mesh: MeshReport, member: Member) -> str:
    """Return the ways that can work. A plain `keel mesh remove` elsewhere would only block."""
    spell = partial(commands.remove, mesh.node.view, member.key)
    remover = mesh.node.view.by_key(member.remover) if member.remover else None
    majority_is_possible = record_builder.majority_is_possible(mesh.node.roster, member.key)
    by_votes = f"`{spell(['--vote'])}` on more than half of the members"
    if mesh.node.view.recovery_key is not None:
        where = " on another member," if member.key == mesh.node.key else ""
        return f"run `{spell(commands.KEY_OPTION)}`{where} with the recovery key"
    if remover is not None:
        removal = f"run `{spell(())}` on {remover.display}, which invited it"
        return f"{removal}, or {by_votes}" if majority_is_possible else removal
    if majority_is_possible:
        return f"run {by_votes}"
    return "invite more members, and then vote. Too few members are left for a majority"
