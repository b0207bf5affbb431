"""The warnings and hints that depend on the paths between the members. Pure."""

from collections.abc import Iterator
from itertools import combinations

from keel.mesh.invite.fallback import public, reachable
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.reach.tolerance import LinkKind
from keel.mesh.wireguard.wg_config import FULL_PACKET
from keel.spec.model import MIN_MTU

FULL_RELAYED_PACKET = FULL_PACKET + 64  # A second WireGuard and UDP header, IPv4, and padding.


def relay_name(mesh: MeshReport, member: Member) -> str | None:
    """Return the name of the member through which this node reaches `member`, if any."""
    relay = mesh.link_to(member).relay
    return mesh.node.name_of(relay) if relay else None


def needs(mesh: MeshReport) -> str:
    """Return what the mesh needs from the networks."""
    text = "keel needs a member whose UDP port is reachable, and cannot work where UDP is blocked"
    if not any(public(member.endpoints) for member in mesh.node.view.members):
        text += ". No member has published a public address"
    return text


def only_way_in(mesh: MeshReport) -> str | None:
    """Return the name of the other member that this node must find, if there is only one."""
    direct = [report.member for report in mesh.members if report.lost_path is None]
    candidates = [one for one in reachable(mesh.node.view.members) if one in direct] or direct
    return candidates[0].display if len(candidates) == 1 else None


def small_packets_only(mesh: MeshReport, member: Member) -> Problem:
    """A relayed packet is larger than a direct one, and crosses two networks."""
    name = member.display
    relay = relay_name(mesh, member)
    if relay is None:
        return warn(Code.PATH_MTU, subject=name, detail=f"the network between this node and {name}")
    remedy = (
        f"if network.wireguard.mtu is larger than {MIN_MTU} on this node or on {name}, set it to"
        f" {MIN_MTU} and run `keel spec apply`. Otherwise fix the networks between {relay} and both"
        f" members, so that they carry packets of {FULL_RELAYED_PACKET} bytes. A direct path needs"
        f" only {FULL_PACKET} bytes"
    )
    return warn(
        Code.PATH_MTU, subject=name, detail=f"the path to {name} through {relay}", remedy=remedy
    )


def voters_apart(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Problem]:
    """Warn about serving voters that respond to this node, but have no path to each other.

    A relayed path gives no warning, because the networks may allow nothing better.
    """
    serving = etcd.serving_voters
    voters = [report.member for report in mesh.members if report.member.key in serving]
    pairs = [
        (one, other)
        for one, other in combinations(voters, 2)
        if mesh.topology.link(one.key, other.key).kind is LinkKind.NONE
    ]
    if not pairs:
        return
    detail = ", or ".join(f"between {one.display} and {other.display}" for one, other in pairs)
    remedy = ""
    if not all(mesh.topology.possible_relays(one.key, other.key) for one, other in pairs):
        remedy = (
            "no member that can relay has a direct path to both voters. Make the UDP port of one"
            " member reachable for all other members"
        )
    yield warn(Code.ETCD_VOTERS_APART, detail=detail, remedy=remedy)
