"""Says how to accept some traffic, in the syntax of the firewall that drops it. Pure.

Invariants:
* A hint names a file for an nftables rule only if that file defines the rule's table. Otherwise
  nftables would reject the whole file at the next boot, and the server would have no firewall.
"""

import re
from collections.abc import Collection, Sequence

from msgspec import Struct

from keel.mesh.doctor.nft_rules import Drop, Table

SAVE = "To keep the rule after a reboot, add it to {file}. See docs/install.md"
NOT_SAVED = (
    "The rule is temporary, because /etc/nftables.conf does not define the table {table}. Allow the"
    " traffic in the program that creates that table, for example in its list of allowed addresses"
)
BANS = {
    "sshguard": "sshguard has banned {addresses} after failed logins. To end the ban and prevent"
    " another, run `printf '\\n%s\\n' {addresses} >>/etc/sshguard/whitelist && systemctl restart"
    " sshguard`",
    "f2b-table": "fail2ban has banned {addresses}. To prevent another ban, add {addresses}"
    " to ignoreip in the section [DEFAULT] of /etc/fail2ban/jail.local. Then run"
    " `fail2ban-client reload && fail2ban-client unban {addresses}`",
}
"""The remedies for the tables of programs that ban addresses, by the table's name."""
SAVE_IPTABLES = "To keep the rule after a reboot, add it to the rules that are loaded at boot"
IPTABLES = {"ip": "iptables", "ip6": "ip6tables"}
IPTABLES_TABLES = ("filter", "mangle", "nat", "raw")
IPTABLES_CHAINS = ("PREROUTING", "INPUT", "OUTPUT", "FORWARD")
ENABLE_IPV6 = (
    "ufw drops all IPv6 packets unless /etc/default/ufw has IPV6=yes, and the mesh uses IPv6 inside"
    " its tunnel. Run `sed -i 's/^IPV6=.*/IPV6=yes/' /etc/default/ufw && ufw reload`. Then run"
    " `keel mesh doctor` again"
)
OTHER_RANGE = (
    "the firewall rejects the source addresses of network.ipv4_range, as Tailscale does with"
    " 100.64.0.0/10. Set another range, such as 10.77.0.0/16, in /etc/keel/spec.yaml on every"
    " member, and run `keel spec apply` there"
)


class Match(Struct, frozen=True, kw_only=True):
    """The same traffic in the syntax of each firewall. firewalld cannot describe all traffic."""

    nft: str
    iptables: str
    ufw: str
    firewalld: str = ""
    addresses: str = ""  # the remote addresses of the dropped packets, separated by blanks
    back: "Match | None" = None  # Only forwarded traffic has its replies in the same chain.


def ufw_lacks_ipv6(tables: Sequence[Table], settings: str) -> bool:
    """`settings` is the text of /etc/default/ufw. The last assignment counts."""
    values = re.findall(r"""(?m)^IPV6=["']?(\w*)""", settings)
    return bool(values) and values[-1].lower() != "yes" and any(map(_belongs_to_ufw, tables))


def has_ban(drops: Collection[Drop]) -> bool:
    return any(drop.table.name in BANS for drop in drops)


def remedy(drops: Collection[Drop], match: Match, *, ufw_drops_ipv6: bool) -> str:
    tables = [drop.table for drop in drops]
    if not tables:
        return (
            "no nftables chain filters these packets. Run `iptables-legacy -S;"
            f" ip6tables-legacy -S` to find the rule. Accept `{match.iptables}` before it"
        )
    if match.addresses and (name := next((t.name for t in tables if t.name in BANS), None)):
        ban = BANS[name].format(addresses=match.addresses)
        if others := [drop for drop in drops if drop.table.name != name]:
            rest = remedy(others, match, ufw_drops_ipv6=ufw_drops_ipv6)
            return f"{ban}. Another chain may drop the packets too: {rest}"
        return ban
    if ufw_drops_ipv6 and any((table.family, table.name) == ("ip6", "filter") for table in tables):
        return ENABLE_IPV6
    if all(map(_belongs_to_ufw, tables)):
        allow = "route allow" if match.back else "allow"
        return (
            f"run `ufw {allow} {match.ufw}`. If that does not help, look for an earlier rule that"
            " denies the traffic in `ufw status numbered`"
        )
    if match.firewalld and all(table.name == "firewalld" for table in tables):
        return f"run `firewall-cmd --permanent {match.firewalld} && firewall-cmd --reload`"
    matches = (match, match.back) if match.back else (match,)
    accepts = (_accept_command(drop, each) for drop in drops for each in matches)
    commands = " && ".join(dict.fromkeys(accepts))
    return ". ".join((f"run `{commands}`", *dict.fromkeys(map(_how_to_save, tables))))


def _how_to_save(table: Table) -> str:
    if _belongs_to_iptables(table):
        return SAVE_IPTABLES
    text = SAVE if table.file else NOT_SAVED
    return text.format(file=table.file, table=f"{table.family} {table.name}")


def _accept_command(drop: Drop, match: Match) -> str:
    """iptables may refuse to work with its table after nft has added a rule to it."""
    table = drop.table
    if _belongs_to_iptables(table):
        program = IPTABLES[table.family]
        return f"{program} -t {table.name} -I {drop.chain} {match.iptables} -j ACCEPT"
    return f"nft insert rule {table.family} {table.name} {drop.chain} {match.nft} accept"


def _belongs_to_ufw(table: Table) -> bool:
    return any(chain.startswith("ufw") for chain in table.chains)


def _belongs_to_iptables(table: Table) -> bool:
    has_its_chains = not table.chains.keys().isdisjoint(IPTABLES_CHAINS)
    return table.family in IPTABLES and table.name in IPTABLES_TABLES and has_its_chains
