"""Judges whether this host's firewall lets the mesh's packets pass. Pure."""

from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct

from keel.mesh.doctor import nft_rules
from keel.mesh.doctor.findings import SEE_BELOW, Check, Finding, Topic
from keel.mesh.doctor.nft_rules import Drop, Packet, Table
from keel.mesh.membership.members import join_names
from keel.record_types import replace

UNLOADED = "firewall-unloaded"  # This finding explains no lost packet.
LOOPBACK = "firewall-loopback"  # This finding explains no silent member.
SAVE = "To keep the rule after a reboot, add it to /etc/nftables.conf. See docs/install.md"
SAVE_IPTABLES = "To keep the rule after a reboot, add it to the rules that are loaded at boot"
IPTABLES = {"ip": "iptables", "ip6": "ip6tables"}


class Needs(Struct, frozen=True, kw_only=True):
    """The traffic that must pass. `versions` are the IP versions that WireGuard uses."""

    interface: str
    udp_port: int
    versions: Collection[int]
    peer_ports: Collection[int]
    tcp_ports: Sequence[int]
    loopback_ports: Sequence[int]
    has_own_table: bool  # keel loads its table when it brings up the interface.


def check(ruleset: str, needs: Needs) -> Check:
    tables = nft_rules.parse(ruleset)
    others = [table for table in tables if table.name != "keel"]
    findings = [
        *_udp_findings(others, needs),
        *_tcp_findings(others, needs),
        *_loopback_findings(others, needs),
    ]
    is_loaded = any((table.family, table.name) == ("inet", "keel") for table in tables)
    if needs.has_own_table and not is_loaded:
        findings.append(
            Finding(
                code=UNLOADED,
                text="keel's firewall rules, which keep forged packets out, are not loaded",
                evidence=("`nft list ruleset` shows no table inet keel",),
                remedy="run `keel mesh up` to load the rules",
            )
        )
    detail = SEE_BELOW if findings else "found no nftables rule that blocks keel"
    return Check(Topic.FIREWALL, detail, tuple(findings))


def _udp_findings(tables: Sequence[Table], needs: Needs) -> Iterator[Finding]:
    port = needs.udp_port
    incoming = [
        Packet(
            hook="input",
            version=version,
            protocol="udp",
            port=port,
            not_interfaces=("lo", needs.interface),
        )
        for version in sorted(needs.versions)
    ]
    outgoing = [
        replace(packet, hook="output", port=peer_port, source_port=port)
        for packet in incoming
        for peer_port in sorted(needs.peer_ports)
    ]
    if drops := _drops(tables, incoming):
        yield _finding(
            "firewall-udp",
            f"incoming packets to UDP port {port}",
            drops.values(),
            nft=f"udp dport {port}",
            iptables=f"-p udp --dport {port}",
            ufw=f"{port}/udp",
            firewalld=f"--add-port={port}/udp",
        )
    if drops := _drops(tables, outgoing):
        yield _finding(
            "firewall-udp",
            f"outgoing packets from UDP port {port}",
            drops.values(),
            nft=f"udp sport {port}",
            iptables=f"-p udp --sport {port}",
            ufw=f"out proto udp from any port {port}",
        )


def _tcp_findings(tables: Sequence[Table], needs: Needs) -> Iterator[Finding]:
    interface = needs.interface
    for hook, word, way in (("input", "incoming", "in"), ("output", "outgoing", "out")):
        packets = [
            Packet(hook=hook, version=6, protocol="tcp", port=port, interface=interface)
            for port in needs.tcp_ports
        ]
        drops = _drops(tables, packets)
        if not drops:
            continue
        ports = [str(packet.port) for packet in drops]
        noun = "port" if len(ports) == 1 else "ports"
        yield _finding(
            "firewall-mesh",
            f"{word} connections to TCP {noun} {join_names(ports)} on {interface}",
            drops.values(),
            nft=f"{way[0]}ifname {interface} tcp dport '{{ {', '.join(ports)} }}'",
            iptables=f"-{way[0]} {interface} -p tcp -m multiport --dports {','.join(ports)}",
            ufw=f"{way} on {interface} proto tcp to any port {','.join(ports)}",
            firewalld=f"--zone=trusted --add-interface={interface}" if hook == "input" else "",
        )


def _loopback_findings(tables: Sequence[Table], needs: Needs) -> Iterator[Finding]:
    """The remedy accepts all loopback traffic, because the replies pass the same chains."""
    for hook, word, way in (("input", "incoming", "in"), ("output", "outgoing", "out")):
        for port in needs.loopback_ports:
            packet = Packet(hook=hook, version=6, protocol="tcp", port=port, interface="lo")
            if drop := nft_rules.find_drop(tables, packet):
                yield _finding(
                    LOOPBACK,
                    f"{word} connections to TCP port {port} on the loopback interface",
                    [drop],
                    nft=f"{way[0]}ifname lo",
                    iptables=f"-{way[0]} lo",
                    ufw=f"{way} on lo",
                    firewalld="--zone=trusted --add-interface=lo" if hook == "input" else "",
                )


def _drops(tables: Sequence[Table], packets: Sequence[Packet]) -> dict[Packet, Drop]:
    drops = {packet: nft_rules.find_drop(tables, packet) for packet in packets}
    return {packet: drop for packet, drop in drops.items() if drop}


def _finding(
    code: str,
    traffic: str,
    drops: Collection[Drop],
    *,
    nft: str,
    iptables: str,
    ufw: str,
    firewalld: str = "",
) -> Finding:
    """The last four arguments describe the traffic in the syntax of each firewall."""
    places = {f"{drop.table.family} {drop.table.name} {drop.chain}": drop for drop in drops}
    table = next(iter(drops)).table
    if any(chain.startswith("ufw") for chain in table.chains):
        remedy = (
            f"run `ufw allow {ufw}`. If the finding remains, look for an earlier rule that denies"
            " the traffic in `ufw status numbered`"
        )
    elif table.name == "firewalld" and firewalld:
        remedy = f"run `firewall-cmd --permanent {firewalld} && firewall-cmd --reload`"
    else:
        commands = " && ".join(_accept_command(drop, nft, iptables) for drop in places.values())
        remedy = f"run `{commands}`. {SAVE_IPTABLES if _belongs_to_iptables(table) else SAVE}"
    return Finding(
        code=code,
        text=f"this node's firewall drops {traffic}",
        evidence=tuple(f"nftables chain {place}: {drop.rule}" for place, drop in places.items()),
        remedy=remedy,
    )


def _accept_command(drop: Drop, nft: str, iptables: str) -> str:
    """iptables may refuse to work with its table after nft has added a rule to it."""
    table = drop.table
    if _belongs_to_iptables(table):
        return f"{IPTABLES[table.family]} -t {table.name} -I {drop.chain} {iptables} -j ACCEPT"
    return f"nft insert rule {table.family} {table.name} {drop.chain} {nft} accept"


def _belongs_to_iptables(table: Table) -> bool:
    has_its_chains = "INPUT" in table.chains or "OUTPUT" in table.chains
    return table.family in IPTABLES and table.name in ("filter", "mangle", "raw") and has_its_chains
