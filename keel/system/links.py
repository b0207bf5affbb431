"""Reads interfaces, addresses and routes from the kernel, with pyroute2.

pyroute2 is slow to import, so this module is loaded only on demand: by `keel mesh adopt` and
`keel mesh doctor`, by a join or a sync that has reached no member, and by the checks and the status
of a node with an IPv4 range or a bridge. The module uses only calls that behave alike in pyroute2
0.7.2 (Debian 12), 0.7.7 (Debian 13) and 0.9.
"""

import socket
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_interface, ip_network
from pathlib import Path
from typing import Any

from pyroute2 import IPRoute, NetlinkError
from pyroute2.netlink.exceptions import NetlinkDumpInterrupted

from keel.ports.links import Link, Rule
from keel.results.errors import DeadlinePassed

DUMP_TRIES = 10
IFF_UP = 1
RTN_UNICAST = 1  # The other types of route are for local, broadcast and multicast addresses.
FR_ACT_TO_TBL = 1
FIB_RULE_INVERT = 2
_REJECTIONS = {6: "blackhole", 7: "unreachable", 8: "prohibit"}
_UNDERSTOOD = (
    *("FRA_DST", "FRA_PRIORITY", "FRA_TABLE", "FRA_PROTOCOL", "FRA_FLOW", "FRA_PAD", "FRA_FWMASK"),
    *("FRA_SUPPRESS_PREFIXLEN", "FRA_SUPPRESS_IFGROUP"),
)
"""Any other attribute of a rule counts as a selector, also one that pyroute2 does not know."""
_DEFAULT_ROUTE = {socket.AF_INET: "0.0.0.0", socket.AF_INET6: "::"}  # noqa: S104  # not a bind


class NetlinkLinks:
    def __init__(self, *, root: Path = Path("/")) -> None:
        self._root = root

    def link(self, name: str) -> Link | None:
        with IPRoute() as kernel:
            links = {link.get_attr("IFLA_IFNAME"): link for link in whole_dump(kernel.get_links)}
            if name not in links:
                return None
            link = links[name]
            index = link["index"]
            addresses = [one for one in whole_dump(kernel.get_addr) if one["index"] == index]
            routes = [
                route
                for family in _DEFAULT_ROUTE
                for route in whole_dump(partial(kernel.get_routes, family=family))
                if route.get_attr("RTA_OIF") == index and route["type"] == RTN_UNICAST
            ]
        return Link(
            name=name,
            kind=_kind(link),
            up=bool(link["flags"] & IFF_UP),
            mtu=link.get_attr("IFLA_MTU"),
            addresses=tuple(ip_interface(_address(address)) for address in addresses),
            routes=tuple(dict.fromkeys(ip_network(destination(route)) for route in routes)),
            ports=_ports(link, links.values()),
        )

    def interfaces(self) -> Mapping[str, Mapping[str, str]]:
        with IPRoute() as kernel:
            return ports_by_interface(whole_dump(kernel.get_links))

    def ipv4_routes(self) -> tuple[tuple[IPv4Network, str | None], ...]:
        names = dict(socket.if_nameindex())
        with IPRoute() as kernel:
            return tuple(
                (IPv4Network(destination(route)), names.get(route.get_attr("RTA_OIF")))
                for route in whole_dump(partial(kernel.get_routes, family=socket.AF_INET))
            )

    def interface_for(self, address: IPv4Address | IPv6Address) -> str | None:
        """Let the kernel choose the route, because wg-quick may have added policy rules."""
        with IPRoute() as kernel, suppress(NetlinkError):
            route, *_ = kernel.route("get", dst=str(address))
            return socket.if_indextoname(route.get_attr("RTA_OIF"))
        return None

    def table_for(self, address: IPv6Address) -> int | None:
        with IPRoute() as kernel, suppress(NetlinkError):
            route, *_ = kernel.route("get", dst=str(address))
            return int(route.get_attr("RTA_TABLE"))
        return None

    def rules(self) -> tuple[Rule, ...]:
        messages = []
        with IPRoute() as kernel:
            for family in _DEFAULT_ROUTE:
                with suppress(NetlinkError):  # The kernel has no policy routing for this family.
                    messages += kernel.get_rules(family=family)
        rules = filter(None, map(general_rule, messages))
        return tuple(sorted(rules, key=lambda rule: rule.priority))

    def udp_ports(self) -> frozenset[int]:
        """Read /proc, which also lists the sockets of the kernel's WireGuard."""
        lines = [
            line
            for table in self._root.glob("proc/net/udp*")
            if table.name in ("udp", "udp6")
            for line in table.read_text().splitlines()[1:]
        ]
        return frozenset(int(line.split()[1].rpartition(":")[2], 16) for line in lines)


def whole_dump(request: Callable[[], Iterable[Any]]) -> list[Any]:
    """Repeat a request that a change has interrupted, such as the start of a container."""
    for _ in range(DUMP_TRIES):
        with suppress(NetlinkDumpInterrupted):
            return list(request())
    raise DeadlinePassed("reading the network interfaces", "the interfaces to stop changing")


def ports_by_interface(links: list[Any]) -> Mapping[str, Mapping[str, str]]:
    return {link.get_attr("IFLA_IFNAME"): _ports(link, links) for link in links}


def _kind(link: Any) -> str:
    return link.get_nested("IFLA_LINKINFO", "IFLA_INFO_KIND") or ""


def _ports(master: Any, links: Iterable[Any]) -> Mapping[str, str]:
    return {
        link.get_attr("IFLA_IFNAME"): _kind(link)
        for link in links
        if link.get_attr("IFLA_MASTER") == master["index"]
    }


def _address(message: Any) -> str:
    """On a point-to-point link, IFA_ADDRESS is the other end, and IFA_LOCAL is this end."""
    address = message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS")
    return f"{address}/{message['prefixlen']}"


def destination(route: Any) -> str:
    """Return a route's destination as ADDRESS/LENGTH. A default route has no RTA_DST."""
    address = route.get_attr("RTA_DST") or _DEFAULT_ROUTE[route["family"]]
    return f"{address}/{route['dst_len']}"


def general_rule(message: Any) -> Rule | None:
    """Return the rule if it applies to an ordinary packet that this machine sends.

    Such a packet has no mark, so wg-quick's rule `not fwmark MARK` applies.
    """
    selectors = {attribute[0] for attribute in message["attrs"]}.difference(_UNDERSTOOD)
    if message["tos"]:
        selectors.add("tos")
    if message.get_attr("FRA_IIFNAME") == "lo":  # This stands for the machine's own packets.
        selectors.remove("FRA_IIFNAME")
    is_inverted = bool(message["flags"] & FIB_RULE_INVERT)
    if selectors != ({"FRA_FWMARK"} if is_inverted else set()):
        return None
    address = message.get_attr("FRA_DST") or _DEFAULT_ROUTE[message["family"]]
    network = ip_network(f"{address}/{message['dst_len']}", strict=False)
    words = [f"not fwmark {message.get_attr('FRA_FWMARK'):#x}" if is_inverted else "from all"]
    if network.prefixlen:
        words.append(f"to {network}")
    table = None
    if message["action"] == FR_ACT_TO_TBL:
        table = message.get_attr("FRA_TABLE")
        words.append(f"lookup {table}")
    elif message["action"] in _REJECTIONS:
        words.append(_REJECTIONS[message["action"]])
    else:
        return None
    priority = message.get_attr("FRA_PRIORITY") or 0
    return Rule(priority=priority, destination=network, table=table, text=" ".join(words))
