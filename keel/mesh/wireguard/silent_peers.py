"""Keeps a starting etcd from waiting for the members that the start guard has found silent.

Before etcd serves, it compares its data with each member in turn, and waits about six seconds for
each dead member. No setting shortens that wait. So nftables refuses those connections at once.

Invariants:
* Only new connections to the peer port of a silent member are refused.
* Any packet from that member ends the refusal. So a member that runs is still compared.
* The kernel ends the refusal by a timeout, even if keel is killed.
"""

from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv6Address

from keel.ports import Host
from keel.ports.etcd import PEER_PORT
from keel.results.errors import KeelError

REFUSE_SECONDS = 20  # etcd reads its data first.
DELETE_TABLE = "table ip6 keel\ndelete table ip6 keel\n"  # This works even without a table.

# The refusal itself has the member's address, and arrives through the loopback.
_RULES = """\
table ip6 keel {{
  set silent {{
    type ipv6_addr; flags dynamic, timeout; timeout {seconds}s;
    elements = {{ {addresses} }}
  }}
  chain outgoing {{
    type filter hook output priority filter - 5; policy accept;
    ip6 daddr @silent tcp dport {port} tcp flags == syn reject with tcp reset
  }}
  chain incoming {{
    type filter hook input priority filter - 5; policy accept;
    ip6 saddr @silent iifname != "lo" delete @silent {{ ip6 saddr }}
  }}
}}
"""


def rules(silent: Collection[IPv6Address]) -> str:
    """Return the input for `nft -f -`. Pure."""
    addresses = ", ".join(address.compressed for address in silent)
    return DELETE_TABLE + _RULES.format(addresses=addresses, port=PEER_PORT, seconds=REFUSE_SECONDS)


def refuse_connections(host: Host, silent: Collection[IPv6Address]) -> None:
    if silent:
        with suppress(KeelError):  # Without the rules, etcd only starts later.
            host.proc.run(("nft", "-f", "-"), stdin=rules(silent).encode())


def delete_table(host: Host) -> None:
    host.proc.run(("nft", "-f", "-"), stdin=DELETE_TABLE.encode(), check=False)
