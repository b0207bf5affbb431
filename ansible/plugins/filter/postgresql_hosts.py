"""Decides about the database's hosts, from what the role has read on them. Pure.

Invariant:
* The local port accepts a bridge's network only if no other interface has a part of it.
"""

from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Interface, IPv4Network
from itertools import count
from typing import Any

Document = Mapping[str, Any]

USUAL_PORT = 5000


def default_port(host: Document) -> int:
    """Return the first free port. A host then keeps that port, because applications rely on it."""
    free = (port for port in count(USUAL_PORT) if str(port) not in host["other_listeners"])
    return int(host["configured_port"] or next(free))


def servers(status: Document, names: Sequence[str]) -> dict[str, str]:
    """Return the address of each member that the local port must ask whether it is the primary.

    A host outside the run may have another name in the mesh. In that case, all members are asked.
    """
    members = {member["name"]: member["address"] for member in (status["self"], *status["members"])}
    chosen = names if set(names) <= set(members) else list(members)
    return {name: members[name] for name in sorted(chosen)}


def open_bridges(bridges: Mapping[str, str], routes: Sequence[Document]) -> list[dict[str, str]]:
    """Return the bridges that may reach the local port. `routes` are those of `ip -json route`."""
    found = []
    for name, address in sorted(bridges.items()):
        interface = IPv4Interface(address)
        # Another interface may have a part of the bridge's network.
        is_elsewhere = any(
            IPv4Network(route["dst"]).subnet_of(interface.network)
            for route in routes
            if route["dst"] != "default" and route.get("dev") != name
        )
        if not is_elsewhere:
            found.append(
                {"name": name, "address": str(interface.ip), "network": str(interface.network)}
            )
    return found


def shared_sites(status: Document, names: Sequence[str]) -> list[list[str]]:
    """Return the groups of the database's hosts that share a site."""
    groups = (sorted(set(site["members"]) & set(names)) for site in status.get("sites", ()))
    return [group for group in groups if len(group) > 1]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "postgresql_default_port": default_port,
            "postgresql_open_bridges": open_bridges,
            "postgresql_servers": servers,
            "postgresql_shared_sites": shared_sites,
        }
