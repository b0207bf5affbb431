"""Decides about the database's hosts, from what the role has read on them. Pure.

Invariants:
(H1) The local port accepts a bridge's network only if no other interface has a part of it.
(H2) A standby is offered for promotion only if the database cannot get a primary by itself.
"""

import json
from base64 import b64decode
from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Interface, IPv4Network
from itertools import count
from typing import Any

Document = Mapping[str, Any]

PATRONI_PREFIX = "/service/keel/"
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
        is_elsewhere = any(  # (H1)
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


def stranded_standbys(listing: str, has_data: Mapping[str, bool], hosts: int) -> list[str]:
    """Return the hosts of this run that have the database, if none of them will be promoted.

    `listing` is etcdctl's JSON with Patroni's keys, or is empty if they are unknown. `has_data`
    covers the hosts of this run. Another host counts if its Patroni is registered in etcd.
    `hosts` is the number of all hosts.
    """
    keys = {
        b64decode(pair["key"]).decode().removeprefix(PATRONI_PREFIX): b64decode(
            pair.get("value", "")
        ).decode()
        for pair in json.loads(listing or "{}").get("kvs", ())
    }
    sync = _document(keys, "sync")
    registered = {key.removeprefix("members/") for key in keys if key.startswith("members/")}
    survivors = {name for name, found in has_data.items() if found}
    available = survivors | (registered - set(has_data))
    # A host that has the lock may still wait for its promotion.
    is_promoted = _document(keys, f"members/{keys.get('leader')}").get("role") != "replica"
    if not sync.get("leader") or (keys.get("leader") in available and is_promoted):
        return []
    promotion = _document(keys, "config").get("keel_promotion", {})
    if _last_timeline_is_lost(keys, promotion, available):
        return sorted(survivors)
    # The guard needs all hosts but one. A new host reports once it has copied the candidate, which
    # proves nothing about a host that is only away.
    is_one_away = len(registered | set(has_data)) < hosts
    if is_one_away and len(available) < hosts - 1 and promotion.get("name") not in available:
        return sorted(survivors)
    if sync["leader"] in available or len(available) >= hosts - 1:
        return []
    # (H2) Patroni gives the lock to one of any `quorum` + 1 of the listed standbys.
    standbys = set((sync.get("sync_standby") or "").split(","))
    return [] if len(standbys & available) > (sync.get("quorum") or 0) else sorted(survivors)


def _document(keys: Mapping[str, str], key: str) -> Document:
    return dict(json.loads(keys.get(key) or "{}"))


def _last_timeline_is_lost(
    keys: Mapping[str, str], promotion: Document, available: set[str]
) -> bool:
    """Return whether the last primary has died before any of these hosts could follow it."""
    history = json.loads(keys.get("history") or "[]")
    # The history's last row begins with the timeline that has ended.
    last = history[-1][0] + 1 if history else 0
    if promotion.get("name") not in available:
        last = max(last, promotion.get("timeline", 0))
    timelines = [_document(keys, f"members/{name}").get("timeline") for name in available]
    return bool(last) and all(one and one < last for one in timelines)


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "postgresql_default_port": default_port,
            "postgresql_open_bridges": open_bridges,
            "postgresql_servers": servers,
            "postgresql_shared_sites": shared_sites,
            "postgresql_stranded_standbys": stranded_standbys,
        }
