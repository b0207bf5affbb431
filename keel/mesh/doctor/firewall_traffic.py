"""Sends each kind of keel's packets through this host's firewall, and counts which of them pass."""

from collections.abc import Collection, Iterator, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv6Address

from keel.mesh.channel import rpc
from keel.mesh.doctor.firewall_facts import Needs, ipv4_flow
from keel.mesh.handlers import call_back
from keel.mesh.handlers.call_back import CallBack
from keel.mesh.membership.records import CALL_BACK
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.reach import relay_addresses
from keel.mesh.reach.endpoints import direct_endpoints
from keel.ports import CHANNEL_PORT, Host
from keel.ports.etcd import CLIENT_PORT
from keel.ports.packets import Count, Flow
from keel.values.types import Endpoint

REPLY_SECONDS = 1.0
HANDSHAKE_SECONDS = 6.0
"""A member without a session is heard only at WireGuard's next attempt at a handshake."""


def measure(
    host: Host, mesh: MeshReport, needs: Needs, priorities: Collection[int]
) -> Mapping[Flow, Count]:
    host.console.waiting("Testing the firewall with packets to and from the other members")
    flows = tuple(dict.fromkeys(_flows(host, mesh, needs)))
    return host.machine.count_packets(flows, partial(_cause_traffic, host, mesh, needs), priorities)


def _flows(host: Host, mesh: MeshReport, needs: Needs) -> Iterator[Flow]:
    endpoints = direct_endpoints(host, mesh.node)
    for report in mesh.members:
        # While a direct path works, the firewall may block the member's other endpoints.
        source = _direct_source(report)
        for endpoint in (source,) if source else endpoints[report.member.key]:
            yield from _udp_flows(needs.udp_port, remote=endpoint.host)
        for port in needs.tcp_ports:
            yield from _tcp_flows(port, needs.interface, report.member.address)
    yield from _udp_flows(needs.udp_port, interface=needs.interface)
    # These are counted apart, because the packets of a relayed member may pass as replies.
    for address in _own_relayed_addresses(mesh):
        yield from _udp_flows(needs.udp_port, interface=needs.interface, remote=address)
    for address in needs.ipv4_members.values():
        yield from (ipv4_flow(hook, needs.interface, address) for hook in ("input", "output"))
    for loopback in needs.loopbacks:
        yield from _tcp_flows(CLIENT_PORT, "lo", loopback)


def _udp_flows(
    port: int, *, interface: str | None = None, remote: IPv4Address | IPv6Address | None = None
) -> Iterator[Flow]:
    flow = partial(Flow, protocol="udp", port=port, interface=interface, remote=remote)
    yield flow(hook="input")
    yield flow(hook="output", is_source_port=True)


def _tcp_flows(port: int, interface: str, remote: IPv4Address | IPv6Address) -> Iterator[Flow]:
    """Yield the requests and the replies of both directions."""
    flow = partial(Flow, protocol="tcp", port=port, interface=interface, remote=remote)
    for hook in ("input", "output"):
        yield flow(hook=hook)
        yield flow(hook=hook, is_source_port=True)


def _cause_traffic(host: Host, mesh: MeshReport, needs: Needs) -> None:
    for report in mesh.members:
        call_back.ping_ports(host, report.member.address)
    for address in _own_relayed_addresses(mesh) * call_back.COPIES:
        host.wireguard.send_datagram(Endpoint(host=address, port=needs.udp_port))
    for address in list(needs.ipv4_members.values()) * call_back.COPIES:
        host.wireguard.send_ping(address, CHANNEL_PORT)
    for loopback in needs.loopbacks:
        host.wireguard.send_ping(loopback, CLIENT_PORT)
    up = [report.member for report in mesh.members if report.state is Liveness.UP]
    rpc.poll(host, mesh.node, up, CallBack(), CALL_BACK, CallBack)
    host.clock.sleep(REPLY_SECONDS if len(up) == len(mesh.members) else HANDSHAKE_SECONDS)


def _own_relayed_addresses(mesh: MeshReport) -> list[IPv4Address]:
    """Return this node's address through each possible relay.

    The relay sends a packet for that address back, with that address as its source. The packet
    arrives as the first packet of a relayed member would.
    """
    numbers = relay_addresses.numbers(mesh.node.roster)
    own = numbers.get(mesh.node.key, relay_addresses.UNUSED_NUMBER)
    return [
        relay_addresses.through(numbers[report.member.key], own)
        for report in mesh.members
        if _direct_source(report)
    ]


def _direct_source(report: MemberReport) -> Endpoint | None:
    """Return the member's endpoint, if the member has responded there without a relay."""
    endpoint = report.peer.endpoint if report.peer and report.state is Liveness.UP else None
    return None if relay_addresses.is_relayed(endpoint) else endpoint
