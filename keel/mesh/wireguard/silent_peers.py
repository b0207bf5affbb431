"""Keeps a starting etcd from waiting for members that cannot answer.

Before etcd serves, it compares its data with each member in turn. It waits about six seconds for a
dead member. Two members that start together wait 15 s for each other, because neither answers
before its own comparison has ended. No setting shortens those waits. So nftables refuses such
connections at once.

Invariants:
* Only new connections to a member's peer port are refused.
* Any packet from a silent member ends the refusal. So a member that runs is still compared.
* Of two members that start together, only the one with the lower address refuses. The other one
  still makes the comparison, and its connections carry Raft's messages in both directions.
* The kernel ends each refusal by a timeout, even if keel is killed.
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
    type ipv6_addr; flags dynamic, timeout; timeout {seconds}s; {silent}
  }}
  set starting {{
    type ipv6_addr; flags timeout; timeout {seconds}s; {starting}
  }}
  chain outgoing {{
    type filter hook output priority filter - 5; policy accept;
    ip6 daddr @silent tcp dport {port} tcp flags == syn reject with tcp reset
    ip6 daddr @starting tcp dport {port} tcp flags == syn reject with tcp reset
  }}
  chain incoming {{
    type filter hook input priority filter - 5; policy accept;
    ip6 saddr @silent iifname != "lo" delete @silent {{ ip6 saddr }}
  }}
}}
"""


def rules(silent: Collection[IPv6Address], starting: Collection[IPv6Address] = ()) -> str:
    """Return the input for `nft -f -`. Pure."""
    return DELETE_TABLE + _RULES.format(
        silent=_elements(silent),
        starting=_elements(starting),
        port=PEER_PORT,
        seconds=REFUSE_SECONDS,
    )


def _elements(addresses: Collection[IPv6Address]) -> str:
    listed = ", ".join(address.compressed for address in addresses)
    return listed and f"elements = {{ {listed} }}"


def refuse_connections(
    host: Host,
    own: IPv6Address,
    silent: Collection[IPv6Address],
    not_serving: Collection[IPv6Address],
) -> None:
    starting = [address for address in not_serving if address > own]
    if silent or starting:
        with suppress(KeelError):  # Without the rules, etcd only starts later.
            host.proc.run(("nft", "-f", "-"), stdin=rules(silent, starting).encode())


def delete_table(host: Host) -> None:
    host.proc.run(("nft", "-f", "-"), stdin=DELETE_TABLE.encode(), check=False)
