"""A simulated node's WireGuard interface and its peers."""

from keel.results.outcome import Done
from keel.values.types import Endpoint

NOWHERE = Endpoint.parse("203.0.113.9:9999")


def device(world, name):
    return world.net.nodes[name].wireguard.devices["keel0"]


def peer(world, name, of):
    return device(world, name).peers[device(world, of).key]


def hears(world, name):
    return isinstance(world.sync(name), Done)
