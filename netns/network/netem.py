"""The link backend for kernels with netem.

Each appliance has a veth pair to a bridge, and netem runs on each port of the bridge.

hub namespace:   br0 -- port-a   port-b   port-c     port-a's queue towards a: `prio`, one band
                          |        |        |        per sender, chosen by the sender's MAC
appliances:             wan0(a)  wan0(b)  wan0(c)
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence

from netns.network.link import BUFFER_SECONDS, Counters, Pair
from netns.network.topology import INTERFACE, Name, Node, Quality, node

HUB = "hub"
Run = Callable[[Sequence[str]], str]


class NetemLink:
    """`run` runs a command in the lab's namespaces, returns its output, and raises on failure."""

    name = "netem"

    def __init__(self, run: Run, seed: int) -> None:
        self._run = run
        self._seed = seed

    def create(self) -> None:
        """Create the hub. Call this once per lab."""
        for command in hub_commands():
            self._run(command)

    def attach(self, member: Node) -> None:
        self.detach(member)
        for command in attach_commands(member):
            self._run(command)

    def detach(self, member: Node) -> None:
        ports = json.loads(self._run(["ip", "-n", HUB, "-json", "link", "show"]))
        if any(port["ifname"] == f"port-{member.name}" for port in ports):
            self._run(["ip", "-n", HUB, "link", "delete", f"port-{member.name}"])

    def shape(self, qualities: Mapping[Pair, Quality]) -> None:
        for pair, quality in qualities.items():
            for command in shape_commands(pair, quality, self._seed):
                self._run(command)

    def counters(self) -> dict[Pair, Counters]:
        found: dict[Pair, Counters] = {}
        for port in json.loads(self._run(["ip", "-n", HUB, "-json", "link", "show"])):
            if port["ifname"].startswith("port-"):
                text = self._run(
                    ["tc", "-n", HUB, "-s", "-j", "qdisc", "show", "dev", port["ifname"]]
                )
                found |= parse_counters(port["ifname"].removeprefix("port-"), text)
        return found


def hub_commands() -> list[list[str]]:
    """Create the namespace and the bridge. Multicast snooping would block neighbor discovery."""
    return [
        ["ip", "netns", "add", HUB],
        ["ip", "-n", HUB, "link", "add", "br0", "type", "bridge", "mcast_snooping", "0"],
        ["ip", "-n", HUB, "link", "set", "br0", "up"],
    ]


def attach_commands(member: Node) -> list[list[str]]:
    """Create the veth pair, the addresses and the qdisc. Its bands start without delay or loss."""
    name = member.namespace
    port = f"port-{member.name}"
    inside, hub = ["ip", "-n", name], ["ip", "-n", HUB]
    pair = [INTERFACE, "netns", name, "address", member.mac, "type", "veth", "peer", "name", port]
    prio = ["prio", "bands", "16", "priomap", *["0"] * 16]
    commands = [
        ["ip", "link", "add", *pair, "netns", HUB],
        [*hub, "link", "set", port, "master", "br0", "up"],
        ["tc", "-n", HUB, "qdisc", "add", "dev", port, "root", "handle", "1:", *prio],
    ]
    for address in member.addresses:
        extra = ["nodad"] if ":" in address else []
        commands.append([*inside, "address", "add", address, "dev", INTERFACE, *extra])
    return [
        *commands,
        [*inside, "link", "set", INTERFACE, "up"],
        [*inside, "link", "set", "lo", "up"],
    ]


def shape_commands(pair: Pair, quality: Quality, seed: int) -> list[list[str]]:
    """Set one direction, which is the sender's band on the receiver's port."""
    source, target = node(pair[0]), node(pair[1])
    band = f"1:{source.index + 1:x}"
    port = ["dev", f"port-{target.name}"]
    loss = 100.0 if quality.cut else quality.loss_percent
    # The limit also counts the packets that only wait for their delay.
    held_bytes = quality.rate * (BUFFER_SECONDS + quality.delay_ms / 1000)
    limit = math.ceil(held_bytes / quality.mtu) if quality.rate else 100_000
    netem = [
        "handle",
        f"{source.index + 16:x}:",
        "netem",
        "limit",
        str(limit),
        "delay",
        f"{quality.delay_ms:g}ms",
    ]
    netem += [f"{quality.jitter_ms:g}ms"] if quality.jitter_ms else []
    netem += ["loss", f"{loss:g}%"]
    netem += ["rate", f"{8 * quality.rate}bit"]  # Without it, netem would keep an earlier rate.
    netem += ["seed", str(seed * 256 + source.index * 16 + target.index)]
    match = ["protocol", "all", "prio", str(source.index), "handle", "1"]
    match += ["flower", "src_mac", source.mac, "classid", band]
    return [
        ["tc", "-n", HUB, "qdisc", "replace", *port, "parent", band, *netem],
        ["tc", "-n", HUB, "filter", "replace", *port, "parent", "1:", *match],
        ["ip", "-n", HUB, "link", "set", f"port-{target.name}", "mtu", str(quality.mtu)],
    ]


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
