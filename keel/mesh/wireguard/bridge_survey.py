"""Compares `network.bridges` with this machine's interfaces. Pure."""

from collections.abc import Collection, Mapping

from msgspec import Struct

from keel.mesh.membership.members import join_names
from keel.mesh.wireguard.access_rules import ARRIVALS

BLOCKING_CHAIN = f"nftables chain inet keel {ARRIVALS}"
LOCAL_KINDS = ("veth", "netkit", "tun", "dummy")
"""The kinds of interface that the bridges of containers and virtual machines contain."""


class Bridges(Struct, frozen=True, kw_only=True):
    """Neither `missing` nor `unlisted` alone is a fault.

    podman creates its bridge with the first container, and most containers need no mesh.
    """

    present: tuple[str, ...]  # listed interfaces of any kind
    missing: tuple[str, ...]
    unlisted: tuple[str, ...]  # bridges that have containers or virtual machines, and nothing else

    @property
    def blocking_rule(self) -> str:
        return f"{BLOCKING_CHAIN} blocks {join_names(self.unlisted)}"


def survey(listed: Collection[str], interfaces: Mapping[str, Mapping[str, str]]) -> Bridges:
    """`interfaces` has the kind of each port of each interface."""
    in_use = [
        name
        for name, ports in interfaces.items()
        if ports and all(kind in LOCAL_KINDS for kind in ports.values())
    ]
    return Bridges(
        present=tuple(name for name in listed if name in interfaces),
        missing=tuple(name for name in listed if name not in interfaces),
        unlisted=tuple(sorted(name for name in in_use if name not in listed)),
    )
