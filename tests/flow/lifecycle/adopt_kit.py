"""Simulated nodes that have a wg-quick interface, wg0, in the network 10.8.0.0/24."""

from functools import partial
from ipaddress import ip_interface, ip_network

from keel.ports import WgBackend, WgDevice, WgPeerState
from keel.ports.links import Link
from keel.values.types import Secret
from tests.fakes.wireguard import public_of
from tests.flow.arranged import arranged
from tests.flow.world import World

WG0_PORT = 51820


def old_key(allowed):
    return public_of(Secret(allowed.encode().ljust(32)[:32]))


def old_peer(allowed):
    return WgPeerState(
        key=old_key(allowed),
        endpoint=None,
        allowed=tuple(filter(None, allowed.split(","))),
        latest_handshake=None,
        received_bytes=0,
        keepalive_seconds=0,
        has_preshared=True,
    )


def add_wg0(node, addresses, *peers, routes="10.8.0.0/24", **link):
    """Give the node a wg0. Each peer is the text of its `AllowedIPs`."""
    settings = {"kind": "wireguard", "up": True, "mtu": 1420} | link
    node.links.links["wg0"] = Link(
        name="wg0",
        addresses=tuple(map(ip_interface, addresses.split())),
        routes=tuple(map(ip_network, routes.split())),
        **settings,
    )
    node.links.ports.add(WG0_PORT)
    device = WgDevice(
        name="wg0",
        key=old_key(addresses),
        port=WG0_PORT,
        backend=WgBackend.KERNEL,
        mtu=settings["mtu"],
        addresses=(),
        peers=tuple(map(old_peer, peers)),
    )
    node.wireguard.show = partial(_show, node.wireguard, device)


def _show(wireguard, wg0, interface):
    """The fake's other methods do not know wg0, so any change to wg0 would fail."""
    return wg0 if interface == "wg0" else type(wireguard).show(wireguard, interface)


@arranged
def node_with_wg0(scratch):
    world = World(scratch)
    add_wg0(world.node("a", mode="cloud"), "fd08::1/64 10.8.0.1/24", "10.8.0.2/32")
    return world
