"""Finds the paths on which the doctor has seen no packet pass this host's firewall. Pure.

The result of the firewall check is "ok" only without such a gap.

Invariants:
* Each member, port and direction needs a packet of its own. A reply does not prove a new
  connection, because it passes by another rule.
* (P1) A path on which keel cannot send is a gap if a firewall may filter that path. The exception
  is a new peer's first packet to WireGuard's port, which no member can imitate through NAT. For
  that packet, keel.mesh.doctor.firewall_check reads the rules of nftables instead, and `suspects`
  names those that leave a doubt.
"""

from collections.abc import Iterator

from keel.mesh.doctor import nft_rules
from keel.mesh.doctor.firewall_facts import (
    DIRECTIONS,
    Firewall,
    Needs,
    ipv4_flows,
    loopback_flow,
    tcp_kind,
    udp_kind,
)
from keel.mesh.doctor.nft_rules import Drop
from keel.mesh.membership.members import join_names
from keel.ports import CHANNEL_PORT
from keel.ports.etcd import CLIENT_PORT
from keel.ports.packets import Flow
from keel.values.record_types import replace


def gaps(firewall: Firewall, needs: Needs) -> Iterator[str]:
    """Describe each gap, the widest first."""
    if not any(count.seen for count in firewall.counts.values()):
        yield "had no packets to test with"
    arrived = [flow for flow, n in firewall.counts.items() if flow.hook == "input" and n.passed]
    heard = {flow.remote for flow in arrived}
    if silent := [name for name, address in needs.members.items() if address not in heard]:
        yield f"saw no packet from {join_names(silent)}"
    # A relayed member's packets may pass as replies. So only the test packets count, which this
    # node has sent to itself through a relay. Only their flows have a remote address.
    relayed = firewall.counts_of(udp_kind(needs, "input", needs.interface))
    if not any(flow.remote and count.passed for flow, count in relayed.items()):
        yield "saw no relayed packets"
    for text, kind in (*_between_members(needs), *_on_loopback(needs)):
        if not firewall.has_passed(kind):
            yield f"saw no {text}"
    replies = zip(needs.ipv4_members, ipv4_flows(needs, "input"), strict=True)
    if silent := [name for name, flow in replies if not firewall.has_passed(flow)]:
        yield f"saw no IPv4 packet from {join_names(silent)}"
    yield from _untestable(firewall, needs)


def suspects(firewall: Firewall, needs: Needs) -> list[Drop]:
    """Return the rules that may take a peer's first packet to WireGuard's port (P1).

    Counted packets say nothing about that packet. They belong to open connections, which a new NAT
    rule does not affect, or they come through a relay, which has another address.
    """
    versions = {address.version for address in needs.own_addresses} or needs.versions
    packets = (packet for version in sorted(versions) for packet in needs.first_packets(version))
    found = (drop for each in packets for drop in nft_rules.find_suspects(firewall.tables, each))
    return list({(drop.place, drop.rule): drop for drop in found}.values())


def _between_members(needs: Needs) -> Iterator[tuple[str, Flow]]:
    """Yield a packet for each member, port and direction. Only an open port can reply."""
    for hook, word in DIRECTIONS.items():
        yield f"{word} UDP packets", udp_kind(needs, hook, None)
    for name, address in needs.members.items():
        for port in needs.tcp_ports:
            incoming = replace(tcp_kind("input", port, needs.interface), remote=address)
            outgoing = replace(incoming, hook="output")
            yield f"connection from {name} to port {port}", incoming
            yield f"connection to port {port} of {name}", outgoing
            if port == CHANNEL_PORT or address in needs.etcd_members:
                yield f"reply from port {port} of {name}", replace(incoming, is_source_port=True)
            if port == CHANNEL_PORT or needs.is_etcd_member:
                yield f"reply from port {port} to {name}", replace(outgoing, is_source_port=True)


def _on_loopback(needs: Needs) -> Iterator[tuple[str, Flow]]:
    for address in needs.loopbacks:
        place = f"port {CLIENT_PORT} of {address}"
        yield f"connection to {place}", loopback_flow("input", address)
        if needs.is_etcd_member:
            yield f"reply from {place}", loopback_flow("input", address, is_reply=True)


def _untestable(firewall: Firewall, needs: Needs) -> Iterator[str]:
    """Yield the paths that keel cannot test, and that a firewall may filter (P1).

    The other members send test packets from the channel, whose sandbox lets no IPv4 packet out.
    """
    if firewall.has_legacy:
        yield f"cannot read whether iptables-legacy admits new peers to UDP port {needs.udp_port}"
    has_ipv4_filter = any(
        nft_rules.possible_drops(firewall.tables, hook, 4) for hook in ("prerouting", "input")
    )
    if needs.is_etcd_member and needs.ipv4_members and has_ipv4_filter:
        yield f"cannot test the members' IPv4 connections to port {CLIENT_PORT} of this node"
