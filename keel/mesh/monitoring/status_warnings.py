"""Decides which warnings about the mesh apply, and adds those about etcd. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from keel import codec
from keel.mesh.lifecycle import removal_policy
from keel.mesh.monitoring import etcd_warnings
from keel.mesh.monitoring.etcd_status import EtcdReport
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.status import MemberReport, MeshReport
from keel.mesh.monitoring.warning_catalog import StatusWarning, warn
from keel.mesh.node import units
from keel.ports import CHANNEL_PORT
from keel.record_types import replace
from keel.spec.model import Spec

CLOCK_LIMIT = timedelta(seconds=60)
"""The channel refuses at 300 s; the operator should know long before."""
RECENT_SECONDS = 25.0  # two and a half keepalives: one lost packet is no news on a lossy link
ALL_SILENT_SECONDS = 600.0
"""Links usually come back sooner, and the sync has tried ten times by then."""
HANDSHAKE_LIFE = timedelta(seconds=180)
"""WireGuard makes a new handshake every two minutes and trusts none for longer than three."""

_UNBLOCK = (
    "`keel mesh remove {name}` on {by}, which admitted it, or `keel mesh remove --vote"
    " {name}` on more than half of the members removes it for all; `keel mesh trust add --root"
    " {name}` lets it in again"
)
COPIED_KEY = (
    "restore this node's own /var/lib/keel/mesh/wireguard.key, then `keel mesh up`. If that key is"
    " lost: `keel mesh remove {name}` on another member, `keel mesh leave` here, then join again"
)


def warnings(
    spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime
) -> tuple[StatusWarning, ...]:
    """All current warnings, for status, alerts and metrics alike."""
    return etcd_warnings.add_to(mesh_warnings(spec, mesh, now), spec, mesh, etcd, now)


def mesh_warnings(spec: Spec, mesh: MeshReport, now: datetime) -> list[StatusWarning]:
    """Faults of this node's network come first: they make every other member look silent."""
    warnings, name = _interface(spec, mesh), mesh.node.name_of
    remedy = ""
    if owner := mesh.node.wireguard_key_owner:
        remedy = COPIED_KEY.format(name=mesh.node.name)
        detail = f"this node has the key of {owner.display}, so it connects to no member"
        warnings.append(
            warn("wireguard-key-twice", subject=mesh.node.name, detail=detail, remedy=remedy)
        )
    elif warnings:
        remedy = "mend this node's own WireGuard interface first: `keel mesh up`; then look again"
    elif mesh.cut_off:
        remedy = (
            "no member answers: see this node's own network first; then whether they run and their"
            " UDP ports can be reached"
        )
    if mesh.device is not None and not mesh.units.listens:
        warnings.append(warn("channel-down"))
    if removed := mesh.removed:
        warnings.append(warn("node-removed", detail=removed.summary(), remedy=removed.remedy()))
    warnings += _all_silent(mesh)
    for report in mesh.members:
        warnings += _member_warnings(report, now, remedy)
    warnings += _blocks(mesh)
    for clash in mesh.node.view.warnings:
        warnings.append(warn(clash.code, subject=name(clash.subject), detail=clash.text))
    for key, time in mesh.tend_silent_since.items():
        warnings.append(warn("tend-silent", subject=name(key), detail=codec.time_text(time)))
    for unit, why in mesh.units.wrong.items():
        unmask = units.unmask_hint(unit, mesh.units.states[unit]) if why == units.MASKED else ""
        warnings.append(warn("unit-idle", subject=unit, detail=why, remedy=unmask))
    return [*warnings, *mesh.local_warnings]


def _interface(spec: Spec, mesh: MeshReport) -> list[StatusWarning]:
    wanted, device, node = spec.network.wireguard, mesh.device, mesh.node
    if device is None:
        return [warn("interface-missing", subject=wanted.interface)]
    changes = []
    if node.address not in device.addresses:
        changes.append(f"its address {node.address} is gone")
    if device.key != node.identity.wireguard.public:
        changes.append("its key is not this node's")
    if device.port != wanted.port:
        changes.append(f"it listens on UDP port {device.port}, not on {wanted.port}")
    detail = ", ".join(changes)
    return [warn("interface-changed", subject=wanted.interface, detail=detail)] if changes else []


def _all_silent(mesh: MeshReport) -> Iterator[StatusWarning]:
    """This is all that a node notices if it was removed while it was away."""
    if mesh.device is None or {report.state for report in mesh.members} != {Liveness.DOWN}:
        return
    ages = [report.silent_seconds for report in mesh.members if report.silent_seconds is not None]
    if all(age >= ALL_SILENT_SECONDS for age in ages):
        detail = f"{min(ages) / 60:.0f} minutes" if ages else "as long as it runs"
        yield warn("all-silent", subject=mesh.node.name, detail=detail)


def _member_warnings(report: MemberReport, now: datetime, remedy: str) -> Iterator[StatusWarning]:
    """`remedy` is given where the fault is probably this node's."""
    name, silence, offset = report.member.display, report.silent_seconds, report.clock_offset
    if report.state is Liveness.DOWN:
        down = warn("member-down", subject=name, detail=_describe_silence(report), remedy=remedy)
        yield replace(down, since=None if silence is None else now - timedelta(seconds=silence))
    elif report.small_packets_only:
        yield warn("path-mtu", subject=name)
    elif report.state is Liveness.SUSPECT:
        remedy = remedy or (_remedy_for_no_answer(report, now) if report.heard else "")
        yield warn("member-suspect", subject=name, detail=_describe_silence(report), remedy=remedy)
    if offset is not None and abs(offset) >= CLOCK_LIMIT:
        yield warn("clock-off", subject=name, detail=f"{abs(offset).total_seconds():.0f} s")


def _describe_silence(report: MemberReport) -> str:
    at_least, at_most = report.silent_seconds, report.silent_at_most
    if at_least is None:
        return "nothing was ever received from it"
    if at_least >= RECENT_SECONDS:
        return f"no answer, and nothing received for {at_least:.0f} s"
    if at_most is None:
        when = "at a time that is not known"
    elif round(at_most) == round(at_least):
        when = f"{at_least:.0f} s ago"
    else:
        when = f"between {at_least:.0f} and {at_most:.0f} s ago"
    return f"no answer, though something was received {when}"


def _remedy_for_no_answer(report: MemberReport, now: datetime) -> str:
    """The member's packets arrive. Without a recent handshake they are only attempts at one."""
    handshake = report.peer.latest_handshake if report.peer else None
    if handshake is None or abs(now - handshake) >= HANDSHAKE_LIFE:
        return (
            "its packets arrive here, and none of this node's there: see whether its UDP port can"
            " be reached from here, and what its firewall and the one before it let in"
        )
    if report.shut:
        return (
            f"a firewall on {report.member.display} drops what comes in through WireGuard: `ufw"
            " allow in on keel0` there lets it in, and docs/install.md has the lines for others"
        )
    return (
        "look again in half a minute: `keel mesh status`, also there; if it stays so, a firewall on"
        f" one of the two shuts TCP port {CHANNEL_PORT} on the overlay"
    )


def _blocks(mesh: MeshReport) -> Iterator[StatusWarning]:
    view = mesh.node.view
    for block in mesh.node.trust.blocks:
        if blocked := view.by_key(block.key):
            remover = view.by_key(blocked.remover) if blocked.remover else None
            remedy = _UNBLOCK.format(name=blocked.display, by=remover.display) if remover else ""
            votes = removal_policy.count_text(view.tallies.get(block.key))
            yield warn("member-blocked", subject=blocked.display, detail=votes, remedy=remedy)
