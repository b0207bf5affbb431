"""The warnings about the members' IPv4 addresses, this node's bridges, and etcd's proxy. Pure."""

from collections.abc import Iterator
from ipaddress import IPv4Network

from keel.mesh.membership import ipv4_addresses
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding.local_report import LocalReport
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import etcd_proxy
from keel.mesh.wireguard import bridge_survey
from keel.places.unit_names import ETCD_PROXY_SOCKET
from keel.spec.model import Spec
from keel.values.record_types import replace


def warnings(spec: Spec, mesh: MeshReport) -> Iterator[Problem]:
    node, local = mesh.node, mesh.local
    if local.is_proxy_down:
        remedy = etcd_proxy.REMEDY
        yield warn(
            Code.UNIT_IDLE, subject=ETCD_PROXY_SOCKET, detail="is not listening", remedy=remedy
        )
    yield from _missing_bridges(local.bridges)
    network = node.me.ipv4_range if node.me else None
    if network is None:
        return
    yield from _networks_inside(local, network, spec.network.wireguard.interface)
    for member in mesh.others:
        if member.ipv4_range not in (None, network):
            detail = f"{member.ipv4_range}, but this node has {network}"
            yield warn(Code.IPV4_RANGE_DIFFERS, subject=member.display, detail=detail)
    for address, members in ipv4_addresses.claims(node.mesh, node.view, network).items():
        is_wanted = any(member.ipv4_range == network for member in members)
        names_differ = len({member.name for member in members}) > 1  # Otherwise: name-twice.
        if is_wanted and names_differ:
            names = join_names([member.display for member in members])
            yield warn(Code.IPV4_TWICE, subject=str(address), detail=names)


def _missing_bridges(bridges: bridge_survey.Bridges | None) -> Iterator[Problem]:
    """A bridge that was renamed or mistyped leaves a missing name, and an unlisted bridge."""
    if bridges and bridges.unlisted:
        for name in bridges.missing:
            missing = warn(Code.BRIDGE_MISSING, subject=name, detail=join_names(bridges.unlisted))
            yield replace(missing, evidence=(bridges.blocking_rule,))


def _networks_inside(
    local: LocalReport, ipv4_range: IPv4Network, interface: str
) -> Iterator[Problem]:
    """Warn once for each other interface, with its widest route in the range.

    A route that is wider than the range causes no warning, because its network may still work.
    """
    widest: dict[str | None, IPv4Network] = {}
    for route, device in sorted(local.ipv4_routes, key=lambda pair: pair[0].prefixlen):
        if device not in (interface, None) and route.subnet_of(ipv4_range):
            widest.setdefault(device, route)
    for device, route in widest.items():
        inside = warn(Code.IPV4_OVERLAP, subject=f"{route} on {device}", detail=str(ipv4_range))
        rule = f"{bridge_survey.BLOCKING_CHAIN} drops packets from {ipv4_range} on {device}"
        yield replace(inside, evidence=(rule,))
