"""The nftables table and the routing rules that limit etcd's peer port to some members.

keel.mesh.etcd.local.fence decides who they are, and stores them in /run/keel/fence.json.

Invariants:
* The rules also end the connections that exist, so they work around a running etcd.
* The table is replaced in one transaction, and only by a caller that holds the fence's lock.
* A reload of the firewall deletes every table, and an election can be over before `reload` has
  restored this one. So routing rules also stop this node's packets to the members outside. They
  cannot replace the table, because they change in several steps, and reject no incoming connection.
"""

from collections.abc import Collection
from contextlib import AbstractContextManager, suppress
from ipaddress import IPv6Address, IPv6Network

from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import PEER_PORT
from keel.results.errors import ProcFailed
from keel.values.record_types import StateRecord

LOCK_SECONDS = 60.0
TABLE = "ip6 keel-fence"
DELETE_TABLE = f"table {TABLE}\ndelete table {TABLE}\n"  # This works even without a table.
OWN_RULES = "priority 2380 protocol 238"  # No routing daemon has this number.

# A rejection of this node's own packet arrives through the loopback.
_RULES = """\
table {table} {{
  chain incoming {{
    type filter hook input priority filter - 5; policy accept;
    iifname "lo" accept
    ip6 saddr {{ {inside} }} accept
    ip6 saddr {prefix} tcp dport {port} {verdict}
    ip6 saddr {prefix} tcp sport {port} {verdict}
  }}
  chain outgoing {{
    type filter hook output priority filter - 5; policy accept;
    ip6 daddr {{ {inside} }} accept
    ip6 daddr {prefix} tcp dport {port} {verdict}
  }}
}}
"""


class Stored(StateRecord, frozen=True, kw_only=True):
    """The part of fence.json from which the rules follow."""

    inside: tuple[IPv6Address, ...] | None = None  # with this node; None if there is no fence


def rules(
    prefix: IPv6Network, inside: Collection[IPv6Address], verdict: str = "reject with tcp reset"
) -> str:
    """Return the input for `nft -f -`."""
    listed = ", ".join(address.compressed for address in inside)
    return DELETE_TABLE + _RULES.format(
        table=TABLE, inside=listed, prefix=prefix.compressed, port=PEER_PORT, verdict=verdict
    )


def locked(host: Host) -> AbstractContextManager[None]:
    return host.locks.hold(host.paths.fence_lock, what="etcd's fence", wait_seconds=LOCK_SECONDS)


def load(host: Host, node: Node, inside: Collection[IPv6Address]) -> None:
    try:
        host.proc.run(("nft", "-f", "-"), stdin=rules(node.prefix, inside).encode())
    except ProcFailed:  # Not every kernel can reject packets.
        host.proc.run(("nft", "-f", "-"), stdin=rules(node.prefix, inside, "drop").encode())
    _prohibit(host, [one.address for one in node.view.members if one.address not in inside])


def unload(host: Host) -> None:
    _prohibit(host, ())
    host.proc.run(("nft", "-f", "-"), stdin=DELETE_TABLE.encode())


def _prohibit(host: Host, outside: Collection[IPv6Address]) -> None:
    commands = [f"rule flush {OWN_RULES}\n"]
    commands += [
        f"rule add {OWN_RULES} to {address.compressed} ipproto tcp {port} {PEER_PORT} prohibit\n"
        for address in outside
        for port in ("sport", "dport")
    ]
    with suppress(ProcFailed):  # A kernel without policy routing has only the table.
        host.proc.run(("ip", "-6", "-batch", "-"), stdin="".join(commands).encode())


def remove(host: Host) -> None:
    unload(host)
    host.files.remove(host.paths.fence)


def reload(host: Host, node: Node) -> None:
    if not host.files.exists(host.paths.fence):
        return
    with locked(host):
        stored = store.load_optional(host, Stored, host.paths.fence)
        if stored and stored.inside:
            load(host, node, stored.inside)
