"""Observes the bridges and the guests' interfaces, for keel.mesh.doctor.bridge_check."""

from keel.mesh.doctor import firewall_tables
from keel.mesh.doctor.bridge_check import GUESTS, Facts, Way
from keel.mesh.wireguard import access_checks, bridge_survey
from keel.ports import Host
from keel.spec.model import Network


def observe(host: Host, network: Network) -> Facts:
    """`network` has the settings that are in force."""
    interface = network.wireguard.interface
    interfaces = host.links().interfaces()
    if not (network.ipv4_range or network.bridges):
        # Nothing says that this node's other tunnels, or containers without IPv6, need the mesh.
        interfaces = {
            name: ports
            for name, ports in interfaces.items()
            if name.startswith(GUESTS) or (ports and _has_ipv6(host, name))
        }
    bridges = bridge_survey.survey(network.bridges, interfaces)
    others = set(host.wireguard.interfaces()).intersection(interfaces)
    others -= {interface, *network.bridges}
    ways = {name: _way(host, network, name) for name in bridges.present}
    return Facts(
        interface=interface,
        bridges=bridges,
        ways=ways,
        tunnels=[name for name in sorted(others) if not access_checks.bridge_fault(host, name)],
        tables=firewall_tables.observe(host) if ways else (),
        has_legacy_firewall=host.machine.has_legacy_firewall(),
    )


def _has_ipv6(host: Host, name: str) -> bool:
    link = host.links().link(name)
    routes = link.routes if link else ()
    return any(
        route.version == 6 and not (route.is_link_local or route.is_multicast) for route in routes
    )


def _way(host: Host, network: Network, name: str) -> Way:
    versions = [4] if network.ipv4_range else []
    if _has_ipv6(host, name):
        versions.append(6)
    ends = (name, network.wireguard.interface)
    return Way(
        fault=access_checks.bridge_fault(host, name),
        versions=versions,
        forwarding_off=[
            setting
            for version in versions
            for setting in host.machine.forwarding_off(ends, version)
        ],
    )
