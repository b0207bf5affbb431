"""The link backend for kernels with netem.

Each appliance has a veth pair to a hub, which routes between them.

hub namespace:   port-a   port-b   port-c     port-a's queue towards a: `prio`, with netem in one
                   |        |        |        band per sender; nftables chooses the band
appliances:      wan0(a)  wan0(b)  wan0(c)

Like the backend in user space, this link stands for the internet, and not for an Ethernet.

Invariants:
* (E1) A packet goes to the current owner of its destination address, or is dropped silently. There
  is no ARP and no neighbor discovery, which would delay first packets and remember old addresses.
* (E2) Delay, loss and the MTU apply to each single packet, and to one direction.
* After `attach`, nothing reaches an appliance until `shape` has set that direction.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence

from netns.network.link import BUFFER_SECONDS, Counters, Pair
from netns.network.topology import INTERFACE, Name, Node, Quality, node

HUB = "hub"
Run = Callable[[Sequence[str], str], str]

# A NAT router may keep sending from its old address, so the hub does not check source addresses.
_CREATE = f"""
ip netns add {HUB}
ip netns exec {HUB} sh -ec '
    cd /proc/sys/net
    echo 1 | tee ipv4/conf/all/forwarding ipv4/conf/default/forwarding ipv6/conf/all/forwarding
    echo 0 | tee ipv4/conf/all/rp_filter ipv4/conf/default/rp_filter
    ip link set lo up
    ip -4 route add blackhole default
    ip -6 route add blackhole default
'
"""

_RECEIVER = """
add table inet to-{target}
delete table inet to-{target}
table inet to-{target} {{
  map senders {{ type ifname : verdict; }}
  chain forward {{
    type filter hook forward priority filter;
    oifname "port-{target}" iifname vmap @senders
    oifname "port-{target}" drop
  }}
}}
"""

_DIRECTION = """
add chain inet to-{target} from-{source}
flush chain inet to-{target} from-{source}
add rule inet to-{target} from-{source} meta length <= {mtu} meta priority set {band} accept
add element inet to-{target} senders {{ "port-{source}" : jump from-{source} }}
"""


class NetemLink:
    """`run` runs a command with an input in the lab's namespaces, and returns its output."""

    name = "netem"

    def __init__(self, run: Run, seed: int) -> None:
        self._run = run
        self._seed = seed

    def create(self) -> None:
        """Create the hub. Call this once per lab."""
        self._run(["sh", "-e"], _CREATE)

    def attach(self, member: Node) -> None:
        self.detach(member)
        self._load_rules(_RECEIVER.format(target=member.name))
        self._run(["sh", "-e"], _wiring(member))

    def detach(self, member: Node) -> None:
        if member.name in self._attached():
            self._run(["ip", "-n", HUB, "link", "delete", f"port-{member.name}"], "")

    def shape(self, qualities: Mapping[Pair, Quality]) -> None:
        attached = self._attached()
        queues, rules = "", ""
        for (source, target), quality in qualities.items():
            if target in attached:
                queues += _queue(node(source), node(target), quality, self._seed)
                rules += _DIRECTION.format(
                    source=source, target=target, mtu=quality.mtu, band=_band(node(source))
                )
        self._run(["tc", "-n", HUB, "-batch", "-"], queues)
        self._load_rules(rules)

    def counters(self) -> dict[Pair, Counters]:
        found: dict[Pair, Counters] = {}
        for name in self._attached():
            show = ["tc", "-n", HUB, "-s", "-j", "qdisc", "show", "dev", f"port-{name}"]
            found |= parse_counters(name, self._run(show, ""))
        return found

    def _attached(self) -> list[Name]:
        links = json.loads(self._run(["ip", "-n", HUB, "-json", "link", "show"], ""))
        ports = [link["ifname"] for link in links if link["ifname"].startswith("port-")]
        return [Name(port.removeprefix("port-")) for port in ports]

    def _load_rules(self, rules: str) -> None:
        self._run(["ip", "netns", "exec", HUB, "nft", "-f", "-"], rules)


def _wiring(member: Node) -> str:
    """Return a script that creates the veth pair, its queue, the addresses and the routes.

    Without ARP, an interface sends to its own MAC address, so both ends have the same one (E1).
    With gso_max_segs, the sender splits its batches before they enter the link (E2).
    """
    port = f"port-{member.name}"
    inside, hub = f"ip -n {member.namespace}", f"ip -n {HUB}"
    lines = [
        f"{inside} link add {INTERFACE} address {member.mac} gso_max_segs 1"
        f" type veth peer name {port} address {member.mac} netns {HUB}",
        f"tc -n {HUB} qdisc add dev {port} root handle 1: prio bands 16 priomap{' 0' * 16}",
        f"{hub} link set {port} arp off multicast off up",
        f"{inside} link set {INTERFACE} arp off up",
        f"{inside} link set lo up",
    ]
    for address, host in zip(member.addresses, member.hosts, strict=True):
        flags = "nodad" if ":" in address else ""
        lines.append(f"{inside} address add {address} dev {INTERFACE} {flags}")
        lines.append(f"{hub} route add {host} dev {port}")
    return "\n".join(lines)


def _band(source: Node) -> str:
    return f"1:{source.index + 1:x}"


def _queue(source: Node, target: Node, quality: Quality, seed: int) -> str:
    """Return tc's line for one direction, which is the sender's band on the receiver's port."""
    loss = 100.0 if quality.cut else quality.loss_percent
    # The limit also counts the packets that only wait for their delay.
    held_bytes = quality.rate * (BUFFER_SECONDS + quality.delay_ms / 1000)
    limit = math.ceil(held_bytes / quality.mtu) if quality.rate else 100_000
    return (
        f"qdisc replace dev port-{target.name} parent {_band(source)} handle {source.index + 16:x}:"
        f" netem limit {limit} delay {quality.delay_ms:g}ms {quality.jitter_ms:g}ms loss {loss:g}%"
        f" rate {8 * quality.rate}bit"  # Without it, netem would keep an earlier rate.
        f" seed {seed * 256 + source.index * 16 + target.index}\n"
    )


def parse_counters(target: str, text: str) -> dict[Pair, Counters]:
    """Parse `tc -s -j qdisc show` for one port. netem counts cut packets as lost."""
    found: dict[Pair, Counters] = {}
    for queue in json.loads(text):
        if queue["kind"] == "netem":
            source = chr(ord("a") + int(queue["parent"].split(":")[1], 16) - 2)
            found[Name(source), Name(target)] = Counters(
                carried=queue["packets"], carried_bytes=queue["bytes"], lost=queue["drops"]
            )
    return found
