"""Renders the nftables table `inet keel`. Pure.

Invariants:
(F1) Packets from or to a mesh address use only the mesh's interface, or the loopback. On another
     interface they are forged, or would leave the host unencrypted.
(F2) The temporary address of an invite reaches only this node's channel, gets only the channel's
     answers, and is never forwarded.
(F3) All other traffic is left to the machine's own firewall, which may also drop packets that this
     table accepts.
"""

import re
from ipaddress import IPv6Address, IPv6Network

from keel.errors import Internal
from keel.ports import CHANNEL_PORT

DELETE_TABLE = "table inet keel\ndelete table inet keel\n"  # This works even without a table.

_INTERFACE = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,14}")

_RULES = """\
table inet keel {{
  chain input {{
    type filter hook input priority filter - 10; policy accept;
    iifname != {{ "{interface}", "lo" }} ip6 saddr {prefix} counter drop
    iifname != {{ "{interface}", "lo" }} ip6 daddr {prefix} counter drop
    iifname "{interface}" ip6 saddr {invites} ip6 daddr {address} tcp dport {port} accept
    iifname "{interface}" ip6 saddr {invites} counter drop
  }}
  chain forward {{
    type filter hook forward priority filter - 10; policy accept;
    iifname != "{interface}" ip6 saddr {prefix} counter drop
    oifname != "{interface}" ip6 daddr {prefix} counter drop
    ip6 saddr {invites} counter drop
    ip6 daddr {invites} counter drop
  }}
  chain output {{
    type filter hook output priority filter - 10; policy accept;
    oifname != {{ "{interface}", "lo" }} ip6 daddr {prefix} counter drop
    oifname "{interface}" ip6 daddr {invites} tcp sport {port} accept
    oifname "{interface}" ip6 daddr {invites} counter drop
  }}
}}
"""


def invite_range(prefix: IPv6Network) -> IPv6Network:
    """Return prefix:ffff::/80, which contains the temporary addresses of invites."""
    return IPv6Network((int(prefix.network_address) | (0xFFFF << 48), 80))


def ruleset(*, interface: str, prefix: IPv6Network, address: IPv6Address) -> str:
    """Return the input for `nft -f -` that replaces the table in one transaction."""
    if not _INTERFACE.fullmatch(interface):
        raise Internal(f"{interface!r} is not a valid interface name")
    return DELETE_TABLE + _RULES.format(
        interface=interface,
        prefix=prefix.compressed,
        invites=invite_range(prefix).compressed,
        address=address.compressed,
        port=CHANNEL_PORT,
    )
