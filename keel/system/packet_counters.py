"""Counts packets before, inside and after this host's firewall, with a temporary nftables table.

The table has only counters, so it changes the fate of no packet. If the process is killed, the
table stays until the next count or the next boot.
"""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from ipaddress import IPv4Address

from keel.ports import Processes
from keel.ports.packets import Count, Flow

TABLE = "inet keel-counters"
DELETE = f"table {TABLE}\ndelete table {TABLE}\n"  # This works even without the table.
PRIORITIES = {"seen": -2_000_000_000, "passed": 2_000_000_000}
"""Before and after the chains of every firewall, including those of iptables-legacy."""


def count(
    proc: Processes, flows: Sequence[Flow], during: Callable[[], None], priorities: Collection[int]
) -> Mapping[Flow, Count]:
    """All counts are zero if nftables has rejected the table, or if a reload has removed it.

    The kernel runs a new chain before the older chains of the same priority. So the counters at a
    priority and at the next priority enclose the firewall's chains.
    """
    edges = sorted({*priorities, *(priority + 1 for priority in priorities)})
    inner = (table(flows, {f"at{edge}": edge}) for edge in edges)
    try:
        # `seen` is listed first and filled last, so the inner counters miss none of its packets.
        # One transaction could be too large for an unprivileged container.
        for text in (DELETE + table(()), *inner, table(flows)):
            proc.run(["nft", "-f", "-"], stdin=text.encode(), check=False)
        during()
        listed = proc.run(["nft", "list", "table", *TABLE.split()], check=False).stdout
    finally:
        proc.run(["nft", "-f", "-"], stdin=DELETE.encode(), check=False)
    pattern = r'counter packets (\d+) bytes \d+ comment "(.*)"'
    packets = {name: int(n) for n, name in re.findall(pattern, listed.decode("utf-8", "replace"))}

    def count_of(flow: Flow) -> Count:
        def at(place: str) -> int:
            return packets.get(_name(place, flow), 0)

        lost = (one for one in priorities if at(f"at{one}") and not at(f"at{one + 1}"))
        return Count(seen=at("seen"), passed=at("passed"), lost_at=max(lost, default=None))

    return {flow: count_of(flow) for flow in flows}


def table(flows: Sequence[Flow], places: Mapping[str, int] = PRIORITIES) -> str:
    """nft lists `seen` first. So a packet that passes during the listing never looks dropped."""
    lines = [f"table {TABLE} {{"]
    for place, priority in places.items():
        for hook in ("input", "output", "postrouting"):
            lines.append(f"chain {place}_{hook} {{ type filter hook {hook} priority {priority};")
            lines += (
                f'{_match(flow)} counter comment "{_name(place, flow)}"'
                for flow in flows
                if _hook(place, flow) == hook
            )
            lines.append("}")
    return "\n".join((*lines, "}", ""))


def _hook(place: str, flow: Flow) -> str:
    """An outgoing packet has passed only after the hook `postrouting`.

    UDP is counted before that hook, because a NAT rule there may change WireGuard's source port.
    """
    is_last = place == "passed" and flow.hook == "output" and flow.protocol == "tcp"
    return "postrouting" if is_last else flow.hook


def _match(flow: Flow) -> str:
    interface, address = ("iifname", "saddr") if flow.hook == "input" else ("oifname", "daddr")
    words = []
    if flow.interface:
        words.append(f'{interface} "{flow.interface}"')
    if flow.remote:
        words.append(f"{'ip' if flow.remote.version == 4 else 'ip6'} {address} {flow.remote}")
    words.append(f"{flow.protocol} {'sport' if flow.is_source_port else 'dport'} {flow.port}")
    if flow.protocol == "tcp":
        is_ipv4_reply = flow.is_source_port and isinstance(flow.remote, IPv4Address)
        # keel has no IPv4 port, so that reply is a reset.
        words.append("tcp flags & (syn | rst) != 0" if is_ipv4_reply else "tcp flags & syn == syn")
    return " ".join(words)


def _name(place: str, flow: Flow) -> str:
    """The name describes the flow, so that the table of a second doctor cannot be misread."""
    side = "from" if flow.is_source_port else "to"
    return f"{place} {flow.hook} {flow.interface} {flow.remote} {flow.protocol} {side} {flow.port}"
