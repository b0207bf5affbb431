"""Refuses a `network.ipv4_range` or `network.bridges` that does not suit this machine's network."""

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network

from keel.mesh.node import net_settings, store
from keel.mesh.wireguard.bridge_survey import LOCAL_KINDS
from keel.ports import Host
from keel.ports.links import Link
from keel.results.errors import ProcFailed, Refused
from keel.spec.model import Spec
from keel.values.types import Endpoint

SHORTEST_PREFIX = 8
"""A wider route is a default route, or a part of one, such as the 0.0.0.0/1 of a VPN."""


def refuse_unsuitable(host: Host, spec: Spec, *, inviter: Sequence[Endpoint] = ()) -> None:
    """Check the values that are not in force yet, so that an old value blocks no other change.

    A node that joins knows no member yet, but has the endpoints of the `inviter` from its token.
    """
    wanted = spec.network
    applied = net_settings.load(host)
    current = (net_settings.with_settings(spec, applied) if applied else Spec()).network
    if wanted.ipv4_range and wanted.ipv4_range != current.ipv4_range:
        _refuse_overlap(host, wanted.ipv4_range, wanted.wireguard.interface, inviter)
    for name in wanted.bridges:
        if name not in current.bridges:
            _refuse_lan(host, name)


def _refuse_overlap(
    host: Host, network: IPv4Network, interface: str, inviter: Sequence[Endpoint]
) -> None:
    if overlap := next(_overlaps(host, network, interface, inviter), None):
        raise Refused(
            "ipv4-overlap",
            f"network.ipv4_range: {network} overlaps {overlap}",
            "choose a range that `ip -4 route show table all` shows on no member. Set it in"
            " /etc/keel/spec.yaml, then run the same command again",
        )


def _overlaps(
    host: Host, network: IPv4Network, interface: str, inviter: Sequence[Endpoint]
) -> Iterator[str]:
    for route, device in host.links().ipv4_routes():
        if device != interface and route.prefixlen >= SHORTEST_PREFIX and route.overlaps(network):
            yield f"this machine's route to {route}" + (f" on {device}" if device else "")
    node = store.load(host)
    members = {member.display: member.endpoints for member in store.others(node)} if node else {}
    for owner, endpoints in {**members, "the inviter": inviter}.items():
        for endpoint in endpoints:
            if endpoint.host in network:
                yield f"the endpoint {endpoint} of {owner}"


def _refuse_lan(host: Host, name: str) -> None:
    if fault := bridge_fault(host, name):
        raise Refused(
            "bridge-lan",
            f"network.bridges: {name} {fault}, so other machines could reach the mesh through it",
            "in /etc/keel/spec.yaml, list only bridges of containers, such as docker0 or podman0,"
            " and WireGuard interfaces for guests (docs/guests.md). Then run the same command"
            " again",
        )


def bridge_fault(host: Host, name: str) -> str | None:
    """Return why this interface must not be in `network.bridges`.

    A bridge of containers is accepted, and so is a WireGuard interface, whose peers the operator
    chooses. A missing bridge is accepted, because podman creates its bridge with the first
    container.
    """
    link = host.links().link(name)
    if link is None:
        return None
    if link.kind != "bridge" and not _is_wireguard(host, link):
        return "is neither a bridge nor a WireGuard interface"
    if any(route.prefixlen < SHORTEST_PREFIX for route in link.routes):
        return "has this machine's default route"
    if uplinks := [port for port, kind in link.ports.items() if kind not in LOCAL_KINDS]:
        return f"contains the interface {uplinks[0]}"
    return None


def _is_wireguard(host: Host, link: Link) -> bool:
    """wireguard-go has a TUN device, as do OpenVPN and Tailscale. Only `wg` can tell them apart."""
    if link.kind != "tun":
        return link.kind == "wireguard"
    try:
        return host.wireguard.show(link.name) is not None
    except ProcFailed:
        return False
