"""Decides which warnings about the mesh apply, and adds those about etcd. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from keel import codec
from keel.mesh.lifecycle import removal_policy
from keel.mesh.membership import record_builder
from keel.mesh.membership.members import Member, join_names, name_of
from keel.mesh.monitoring import etcd_warnings, path_warnings
from keel.mesh.monitoring.etcd_status import EtcdReport
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.status import MemberReport, MeshReport
from keel.mesh.monitoring.warning_catalog import StatusWarning, warn
from keel.mesh.node import units
from keel.mesh.node.store import Node
from keel.record_types import replace
from keel.spec.model import Spec

CLOCK_LIMIT = timedelta(seconds=60)
"""Members reject each other's messages at 300 seconds, so the warning comes well before that."""
RECENT_SECONDS = 25.0
"""Two and a half keepalive intervals. One lost packet is normal on a bad link."""
ALL_SILENT_SECONDS = 600.0
"""Most links recover sooner, and the sync has retried ten times by then."""
HANDSHAKE_LIFE = timedelta(seconds=180)
"""WireGuard repeats its handshake every two minutes, and discards a session after three."""
NEED_A_RESET = frozenset({"etcd-down", "etcd-starting", "etcd-no-quorum", "etcd-still-listed"})
"""The warnings that remain until a cluster that has lost its quorum permanently is reset."""

COPIED_KEY = (
    "restore this node's own /var/lib/keel/mesh/wireguard.key, then run `keel mesh up`. If that key"
    " is lost, run `keel mesh remove {name}` on another member and `keel mesh leave` on this node."
    " Then join again"
)
REPAIR_INTERFACE = (
    "run `keel mesh up` to repair this node's WireGuard interface. Then run `keel mesh status`"
    " again"
)


def warnings(
    spec: Spec, mesh: MeshReport, etcd: EtcdReport, now: datetime
) -> tuple[StatusWarning, ...]:
    """Return all current warnings. Status, alerts and metrics use the same list."""
    found = etcd_warnings.add_to(mesh_warnings(spec, mesh, now), spec, mesh, etcd, now)
    if remedy := _finish_replacement(mesh, etcd):
        found = tuple(replace(w, remedy=remedy) if w.code in NEED_A_RESET else w for w in found)
    if mesh.device is not None and mesh.removed is None:  # Otherwise the cause is known.
        found = tuple(_with_removal_hint(warning, etcd, now) for warning in found)
    return tuple(_with_replace_hint(warning, mesh) for warning in found)


def _finish_replacement(mesh: MeshReport, etcd: EtcdReport) -> str:
    """Return the remedy for a cluster whose quorum depends on voters that were removed, or "".

    Those voters can never return. An interrupted `keel mesh replace` leaves this state.
    """
    removed = [voter.name for voter in etcd.silent_voters if voter.removed]
    if etcd.known.leader or not removed or etcd.voters - len(removed) >= etcd.quorum:
        return ""
    command = removal_policy.replace_command(" ".join(removed), mesh.recovery.recipient is not None)
    return f"run `{command}` to start a new etcd cluster without the removed voters"


def _with_removal_hint(warning: StatusWarning, etcd: EtcdReport, now: datetime) -> StatusWarning:
    """Add the way back for a node that the running members do not know, or have removed.

    A single such node gets the warning `all-silent`. Several such nodes still reach each other, and
    see only that the other members stay silent, and that etcd has no leader.
    """
    is_recent = (
        warning.since is not None and (now - warning.since).total_seconds() < ALL_SILENT_SECONDS
    )
    if warning.code != "member-down" or etcd.known.leader or is_recent:
        return warning
    name = warning.subject
    remedy = (
        f"{warning.remedy}. If `keel mesh status --long` on {name} does not list this node's"
        f" address, run `keel mesh invite` on {name}, and `keel mesh join` on this node"
    )
    return replace(warning, remedy=remedy)


def _with_replace_hint(warning: StatusWarning, mesh: MeshReport) -> StatusWarning:
    """Add the command for the case that the members that are down will never return.

    Without a quorum the operator cannot wait, so members that are only suspect count too.
    """
    silent = (
        {Liveness.DOWN, Liveness.SUSPECT} if warning.code == "etcd-no-quorum" else {Liveness.DOWN}
    )
    down = [report.member for report in mesh.members if report.state in silent]
    is_local_fault = mesh.device is None or mesh.removed is not None
    if warning.code not in ("member-down", "etcd-no-quorum") or not down or is_local_fault:
        return warning
    typed = " ".join(_name_for_replace(mesh.node, member) for member in down)
    command = removal_policy.replace_command(typed, mesh.recovery.recipient is not None)
    names = join_names(member.display for member in down)
    lost = f"{names} {'is' if len(down) == 1 else 'are'} permanently lost"
    return replace(warning, remedy=f"{warning.remedy}. If {lost}, run `{command}`")


def _name_for_replace(node: Node, member: Member) -> str:
    """For `keel mesh replace`, the plain name may still mean the machine that was replaced."""
    has_predecessor = any(name_of(node.roster, key) == member.name for key in node.view.removed)
    return member.exact_name if has_predecessor else member.display


def mesh_warnings(spec: Spec, mesh: MeshReport, now: datetime) -> list[StatusWarning]:
    """Return the warnings that do not concern the etcd cluster.

    Faults in this node's network come first, because they make every other member appear down.
    """
    node = mesh.node
    found = _interface(spec, mesh)
    local_remedy = ""
    if owner := node.wireguard_key_owner:
        local_remedy = COPIED_KEY.format(name=node.name)
        detail = f"this node has a copy of the WireGuard key of {owner.display}"
        found.append(
            warn("wireguard-key-twice", subject=node.name, detail=detail, remedy=local_remedy)
        )
    elif found:
        local_remedy = REPAIR_INTERFACE
    elif {report.state for report in mesh.members} == {Liveness.DOWN}:
        local_remedy = path_warnings.remedy_for_no_member(mesh)
    if mesh.device is not None and not mesh.units.listens:
        found.append(warn("channel-down"))
    if removed := mesh.removed:
        found.append(warn("node-removed", detail=removed.summary(), remedy=removed.remedy()))
    found += _all_silent(mesh)
    for report in mesh.members:
        found += _member_warnings(mesh, report, now, local_remedy)
    found += _blocks(mesh)
    for clash in node.view.warnings:
        found.append(warn(clash.code, subject=node.name_of(clash.subject), detail=clash.text))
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


def _all_silent(mesh: MeshReport) -> Iterator[StatusWarning]:
    """For a node that was removed while it was offline, this is the only sign of the removal."""
    if mesh.device is None or {report.state for report in mesh.members} != {Liveness.DOWN}:
        return
    ages = [report.silent_seconds for report in mesh.members if report.silent_seconds is not None]
    if all(age >= ALL_SILENT_SECONDS for age in ages):
        detail = f"for {min(ages) / 60:.0f} minutes" if ages else "since the interface came up"
        silent = warn("all-silent", subject=mesh.node.name, detail=detail)
        yield replace(silent, remedy=f"{silent.remedy}. {path_warnings.ways_to_connect(mesh)}")


def _member_warnings(
    mesh: MeshReport, report: MemberReport, now: datetime, local_remedy: str
) -> Iterator[StatusWarning]:
    """`local_remedy` is set if the fault is probably on this node."""
    name = report.member.display
    if report.state is Liveness.DOWN:
        silence = report.silent_seconds
        since = None if silence is None else now - timedelta(seconds=silence)
        detail = _describe_silence(report)
        remedy = local_remedy or path_warnings.remedy_for_down(mesh, report.member)
        down = warn("member-down", subject=name, detail=detail, remedy=remedy)
        yield replace(down, since=since)
    elif report.small_packets_only:
        yield path_warnings.small_packets_only(mesh, report.member)
    elif report.state is Liveness.SUSPECT:
        remedy = local_remedy or (_remedy_for_no_answer(report, now) if report.heard else "")
        yield warn("member-suspect", subject=name, detail=_describe_silence(report), remedy=remedy)
    offset = report.clock_offset
    if offset is not None and abs(offset) >= CLOCK_LIMIT:
        direction = "ahead of" if offset > timedelta() else "behind"
        detail = f"{abs(offset).total_seconds():.0f} s {direction}"
        yield warn("clock-off", subject=name, detail=detail)


def _describe_silence(report: MemberReport) -> str:
    at_least = report.silent_seconds
    at_most = report.silent_at_most
    if at_least is None:
        return "it did not respond, and no packet has arrived from it"
    if at_least >= RECENT_SECONDS:
        return f"it did not respond, and no packet has arrived for {_duration(at_least)}"
    if at_most is None:
        return "it did not respond, and the time of its last packet is unknown"
    if round(at_most) == round(at_least):
        age = f"{at_least:.0f} s"
    else:
        age = f"between {at_least:.0f} and {at_most:.0f} s"
    return f"it did not respond, and its last packet arrived {age} ago"


def _duration(seconds: float) -> str:
    for unit, length in (("days", 86400), ("hours", 3600)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s"


def _remedy_for_no_answer(report: MemberReport, now: datetime) -> str:
    """Return the remedy for a member whose packets arrive, but which does not respond.

    If there is no recent handshake, those packets are only failed attempts at a handshake. A
    routing rule on this node has the same signs as a firewall on the member, so neither is blamed.
    """
    name = report.member.display
    doctor = f"Run `keel mesh doctor` on this node and on {name} to check routes and firewalls"
    handshake = report.peer.latest_handshake if report.peer else None
    if handshake is None or abs(now - handshake) >= HANDSHAKE_LIFE:
        return (
            f"packets from {name} arrive, but the WireGuard handshake does not complete. {doctor}."
            " If that shows no cause, check the routers and firewalls between the two machines"
        )
    if report.shut:
        return f"packets from {name} arrive, but no connection to {name} opens. {doctor}"
    return (
        f"run `keel mesh status` again in 30 seconds, on this node and on {name}. If the warning"
        " remains, run `keel mesh doctor` on both"
    )


def _blocks(mesh: MeshReport) -> Iterator[StatusWarning]:
    view = mesh.node.view
    for block in mesh.node.trust.blocks:
        if blocked := view.by_key(block.key):
            remedy = _remedy_for_block(mesh, blocked)
            votes = removal_policy.count_text(view.tallies.get(block.key))
            if view.recovery_key is not None:
                votes = "votes do not count in this mesh"
            yield warn("member-blocked", subject=blocked.display, detail=votes, remedy=remedy)


def _remedy_for_block(mesh: MeshReport, blocked: Member) -> str:
    """Return the ways to remove a blocked member that can work, and the way to unblock it."""
    name = blocked.display
    remover = mesh.node.view.by_key(blocked.remover) if blocked.remover else None
    majority_is_possible = record_builder.majority_is_possible(mesh.node.roster, blocked.key)
    by_votes = f"`keel mesh remove --vote {name}` on more than half of the members"
    if mesh.node.view.recovery_key is not None:
        removal = f"run `keel mesh remove {name} --key FILE` with the recovery key"
    elif remover is not None:
        removal = f"run `keel mesh remove {name}` on {remover.display}, which invited it"
        if majority_is_possible:
            removal += f", or {by_votes}"
    elif majority_is_possible:
        removal = f"run {by_votes}"
    else:
        removal = "invite more members, and then vote. Too few members are left for a majority"
    unblock = f"To unblock {name}, run `keel mesh unblock {name}`"
    return f"to remove {name} from the mesh, {removal}. {unblock}"
