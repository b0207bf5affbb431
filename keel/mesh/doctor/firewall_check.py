"""Judges whether this host's firewall lets the mesh's packets pass. Pure.

The evidence is the count of real packets before and after the firewall's chains. The rules are read
only to name the chain for the remedy, and to find a certain drop of packets that cannot be sent, as
before a join. A drop before the hook `input` looks like a drop in a router.

Invariants:
* The result is "ok" only if keel.mesh.doctor.firewall_gaps finds no path without a packet, and
  no rule that may take a peer's first packet.
* A finding rests on counted packets that were all lost in a chain of the firewall, or on a rule
  that certainly drops them. The kernel loses packets for other reasons too, such as a NAT rule. The
  result is then "unknown", unless the table for connection tracking is full.
"""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network

from msgspec import Struct

from keel.mesh.doctor import firewall_gaps, firewall_remedies, nft_rules
from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.doctor.firewall_facts import (
    DIRECTIONS,
    Firewall,
    Needs,
    TrackedConnections,
    ipv4_flows,
    loopback_flow,
    tcp_kind,
    udp_kind,
)
from keel.mesh.doctor.firewall_remedies import Match
from keel.mesh.doctor.nft_rules import Drop, Packet
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.ports.etcd import CLIENT_PORT
from keel.ports.packets import Count, Flow
from keel.values.record_types import replace

WAYS = {"input": "in", "output": "out"}
TAILSCALE = IPv4Network("100.64.0.0/10")
OTHER_CAUSES = "look for a NAT rule, or for a rule in the hook postrouting"


class _Loss(Struct, frozen=True):
    """The chains that drop some traffic, and the counts that show it. One part may be empty."""

    drops: Sequence[Drop]
    counts: Mapping[Flow, Count]

    def __bool__(self) -> bool:
        return bool(self.drops or self.counts)


def check(whole: Firewall, needs: Needs) -> Check:
    # The mesh's IPv4 must neither prove nor disprove anything about keel's own connections.
    over_ipv4 = ipv4_flows(needs, "input") + ipv4_flows(needs, "output")
    own = {flow: count for flow, count in whole.counts.items() if flow not in over_ipv4}
    firewall = replace(whole, counts=own)
    findings = [_full_table(whole.tracked)] if whole.tracked.is_full else []
    findings += [
        finding
        for judge in (_udp_findings, _tcp_findings, _loopback_findings)
        for hook in DIRECTIONS
        for finding in judge(firewall, needs, hook)
    ]
    findings += _ipv4_findings(whole, needs)
    if findings:
        # One setting of ufw explains all these findings, so its hint is shown only once.
        repeated = [one for one in findings if one.remedy == firewall_remedies.ENABLE_IPV6][1:]
        return Check(Topic.FIREWALL, SEE_BELOW, tuple(f for f in findings if f not in repeated))
    doubt = _doubt(whole, needs)
    if lost := {flow: count for flow, count in whole.counts.items() if count.is_dropped}:
        counted = next(_describe_counts(lost))
        detail = f"{counted}, but keel found no rule that drops them; {OTHER_CAUSES}"
    elif gap := next(firewall_gaps.gaps(whole, needs), None):
        detail = f"found nothing blocked, but {gap}"
    elif doubt:
        detail = "a rule may take a peer's first packet; see below"
    else:
        return Check(Topic.FIREWALL, "packets to and from the other members have passed")
    return Check(Topic.FIREWALL, detail, is_known=False, doubt=doubt)


def _doubt(firewall: Firewall, needs: Needs) -> str:
    drops = firewall_gaps.suspects(firewall, needs)
    if not drops:
        return ""
    places = " or ".join(f"{drop.place} ({drop.rule})" for drop in drops)
    match = _udp_match(needs.udp_port, "input")
    # The setting IPV6 of ufw concerns the traffic inside the mesh, which has its own finding.
    remedy = firewall_remedies.remedy(drops, match, ufw_drops_ipv6=False)
    return (
        f"The {places} may take a peer's first packet to UDP port {needs.udp_port}. If a join times"
        f" out, or a member is relayed without need, {remedy}"
    )


def _udp_match(port: int, hook: str) -> Match:
    is_input = hook == "input"
    side = "dport" if is_input else "sport"
    return Match(
        nft=f"udp {side} {port}",
        iptables=f"-p udp --{side} {port}",
        ufw=f"{port}/udp" if is_input else f"out proto udp from any port {port}",
        firewalld=f"--add-port={port}/udp" if is_input else "",
    )


def _full_table(tracked: TrackedConnections) -> Problem:
    return finding(
        Code.CONNTRACK_FULL,
        f"net.netfilter.nf_conntrack_count is {tracked.count}, and the limit is {tracked.limit}",
        detail=f"net.netfilter.nf_conntrack_max={2 * tracked.limit}",
    )


def _udp_findings(firewall: Firewall, needs: Needs, hook: str) -> Iterator[Problem]:
    """Counted packets do not overrule the rules here, because they belong to open connections."""
    port, interface, way = needs.udp_port, needs.interface, WAYS[hook]
    is_input = hook == "input"
    first = Packet(hook=hook, version=4, protocol="udp", port=port, source_port=port)
    direct = (
        list(_refused_first_packets(firewall, needs))
        if is_input
        else [
            replace(first, version=version, port=destination, not_interfaces=("lo", interface))
            for version in sorted(needs.versions)
            for destination in sorted(needs.peer_ports)
        ]
    )
    side, end = ("dport", "to") if is_input else ("sport", "from")
    traffic = f"packets {end} UDP port {port}"
    if loss := _loss(firewall, [udp_kind(needs, hook, None)], direct):
        match = _udp_match(port, hook)
        yield _finding(firewall, Code.FIREWALL_UDP, f"{DIRECTIONS[hook]} {traffic}", loss, match)
        return  # The remedy accepts relayed packets too.
    relayed = [replace(first, interface=interface)]
    if loss := _loss(firewall, [udp_kind(needs, hook, interface)], relayed):
        match = Match(
            nft=f"{way[0]}ifname {interface} udp {side} {port}",
            iptables=f"-{way[0]} {interface} -p udp --{side} {port}",
            ufw=f"{way} on {interface} proto udp {end} any port {port}",
            firewalld=_trust(interface, hook),
        )
        traffic = f"{DIRECTIONS[hook]} relayed {traffic} on {interface}"
        yield _finding(firewall, Code.FIREWALL_UDP, traffic, loss, match)


def _refused_first_packets(firewall: Firewall, needs: Needs) -> Iterator[Packet]:
    """Yield a packet for each IP version in which the rules admit no peer at any address.

    Before a join, a peer's address is unknown, and its port is taken to be this node's.
    """
    for version in sorted(needs.versions):
        unknown = [replace(one, source_port=needs.udp_port) for one in needs.first_packets(version)]
        packets = [
            replace(packet, source=peer.host, source_port=peer.port)
            for packet in unknown
            for peer in needs.peers
            if peer.host.version == version
        ] or unknown
        if all(nft_rules.find_drop(firewall.tables, packet) for packet in packets):
            yield packets[0]


def _tcp_findings(firewall: Firewall, needs: Needs, hook: str) -> Iterator[Problem]:
    interface, way = needs.interface, WAYS[hook]
    on_interface = f"{way[0]}ifname {interface}"
    blocked = [port for port in needs.tcp_ports if _tcp_loss(firewall, hook, [port], interface)]
    if blocked:
        ports = list(map(str, blocked))
        match = Match(
            nft=f"{on_interface} tcp dport '{{ {', '.join(ports)} }}'",
            iptables=f"-{way[0]} {interface} -p tcp -m multiport --dports {','.join(ports)}",
            ufw=f"{way} on {interface} proto tcp to any port {','.join(ports)}",
            firewalld=_trust(interface, hook),
        )
        noun = "port" if len(ports) == 1 else "ports"
        traffic = f"{DIRECTIONS[hook]} connections to TCP {noun} {join_names(ports)} on {interface}"
        yield _finding(
            firewall,
            Code.FIREWALL_MESH,
            traffic,
            _tcp_loss(firewall, hook, blocked, interface),
            match,
        )
    replies = [tcp_kind(hook, port, interface, is_reply=True) for port in needs.tcp_ports]
    if loss := _loss(firewall, replies, ()):
        traffic = f"{DIRECTIONS[hook]} replies to TCP connections on {interface}"
        yield _finding(firewall, Code.FIREWALL_MESH, traffic, loss, _replies(interface, hook))


def _replies(interface: str, hook: str) -> Match:
    way = WAYS[hook]
    return Match(
        nft=f"{way[0]}ifname {interface} ct state established,related",
        iptables=f"-{way[0]} {interface} -m conntrack --ctstate ESTABLISHED,RELATED",
        ufw=f"{way} on {interface}",
        firewalld=_trust(interface, hook),
    )


def _ipv4_findings(firewall: Firewall, needs: Needs) -> Iterator[Problem]:
    """The rules are read too, because no reply comes from a member that has the same filter."""
    interface = needs.interface
    if loss := _loss(firewall, ipv4_flows(needs, "output"), ()):
        match = Match(
            nft=f"oifname {interface} meta nfproto ipv4",
            iptables=f"-o {interface}",
            ufw=f"out on {interface}",
        )
        traffic = f"outgoing IPv4 packets on {interface}"
        yield _finding(firewall, Code.FIREWALL_IPV4, traffic, loss, match)
    sources = needs.ipv4_members.values()
    first = Packet(hook="input", version=4, protocol="tcp", port=None, interface=interface)
    requests = [replace(first, source=source) for source in sources]
    replies = [replace(packet, state="established") for packet in requests]
    loss = _loss(firewall, ipv4_flows(needs, "input"), replies)
    # The operator may close every IPv4 port on purpose, but hardly by the members' addresses.
    drops = (*loss.drops, *_loss(firewall, (), requests).drops)
    by_source = [drop for drop in drops if "ip saddr" in drop.rule]
    if loss := _Loss(by_source or loss.drops, loss.counts):
        traffic = f"incoming IPv4 packets on {interface}"
        found = _finding(firewall, Code.FIREWALL_IPV4, traffic, loss, _replies(interface, "input"))
        is_shared = any(source in TAILSCALE for source in sources)
        is_range = by_source or (is_shared and all(map(_names_tailscale, loss.drops)))
        yield replace(found, remedy=firewall_remedies.OTHER_RANGE) if is_range else found


def _names_tailscale(drop: Drop) -> bool:
    return any(str(TAILSCALE) in rule for rules in drop.table.chains.values() for rule in rules)


def _loopback_findings(firewall: Firewall, needs: Needs, hook: str) -> Iterator[Problem]:
    """The remedy accepts all loopback traffic, because the replies pass the same chains."""
    way = WAYS[hook]
    match = Match(
        nft=f"{way[0]}ifname lo",
        iptables=f"-{way[0]} lo",
        ufw=f"{way} on lo",
        firewalld=_trust("lo", hook),
    )
    requests = [loopback_flow(hook, address) for address in needs.loopbacks]
    replies = [replace(flow, is_source_port=True) for flow in requests]
    packets = [
        _connection(hook, address.version, CLIENT_PORT, "lo")
        for address, request in zip(needs.loopbacks, requests, strict=True)
        if not firewall.has_passed(request)
    ]
    if loss := _loss(firewall, requests, packets) or _loss(firewall, replies, ()):
        traffic = f"{DIRECTIONS[hook]} packets for TCP port {CLIENT_PORT} on the loopback interface"
        yield _finding(firewall, Code.FIREWALL_LOOPBACK, traffic, loss, match)


def _trust(interface: str, hook: str) -> str:
    return f"--zone=trusted --add-interface={interface}" if hook == "input" else ""


def _tcp_loss(firewall: Firewall, hook: str, ports: Sequence[int], interface: str) -> _Loss:
    """The rules are not read for a port on which a new connection has passed."""
    kinds = [tcp_kind(hook, port, interface) for port in ports]
    packets = [
        _connection(hook, 6, kind.port, interface)
        for kind in kinds
        if not firewall.has_passed(kind)
    ]
    return _loss(firewall, kinds, packets)


def _connection(hook: str, version: int, port: int, interface: str) -> Packet:
    first = Packet(hook=hook, version=version, protocol="tcp", port=port, interface=interface)
    return replace(first, source_port=nft_rules.CLIENT_SOURCE_PORT)


def _loss(firewall: Firewall, kinds: Sequence[Flow], packets: Sequence[Packet]) -> _Loss:
    """If the rules do not explain a counted drop, the chain that has lost the packets is named."""
    counts = {
        flow: count
        for kind in kinds
        for flow, count in firewall.counts_of(kind).items()
        if firewall.has_dropped(flow)
    }
    certain = [drop for each in packets if (drop := nft_rules.find_drop(firewall.tables, each))]
    return _Loss(certain or [drop for flow in counts for drop in firewall.drops_of(flow)], counts)


def _finding(firewall: Firewall, code: Code, traffic: str, loss: _Loss, match: Match) -> Problem:
    places = (f"{drop.place}: {drop.rule}" for drop in loss.drops)
    banned = [flow for flow in loss.counts if firewall_remedies.has_ban(firewall.drops_of(flow))]
    remotes = dict.fromkeys(str(flow.remote) for flow in banned or loss.counts if flow.remote)
    match = replace(match, addresses=" ".join(remotes))
    return finding(
        code,
        *_describe_counts(loss.counts),
        *dict.fromkeys(places),
        detail=traffic,
        remedy=firewall_remedies.remedy(loss.drops, match, ufw_drops_ipv6=firewall.ufw_drops_ipv6),
    )


def _describe_counts(counts: Mapping[Flow, Count]) -> Iterator[str]:
    for remote in dict.fromkeys(flow.remote for flow in counts):
        flows = [flow for flow in counts if flow.remote == remote]
        total = sum(counts[flow].seen for flow in flows)
        end = "from" if flows[0].hook == "input" else "to"
        yield f"packets {end} {remote or 'relay addresses'}: {total} counted, 0 passed"
