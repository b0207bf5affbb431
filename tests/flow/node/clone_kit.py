"""Copies a member's disk to the machine x, and lets the two machines share the tunnels.

WireGuard gives the tunnel to the machine that made the last handshake, so the two take turns.
"""

import shutil
from ipaddress import IPv4Address

from keel.mesh.membership.records import SelfRecord
from keel.values.record_types import fields_of
from tests.flow.growing import joined

ELSEWHERE = IPv4Address("198.51.100.7")


def copy_disk(world, name):
    """Copy the node's disk to the machine x, which stays switched off."""
    original = world.net.nodes[name]
    copy = world.node("x", mode="cloud_advanced" if original.overlay_etcd_installed else "cloud")
    copy.power_off()
    ignored = shutil.ignore_patterns("run", "sys")
    shutil.copytree(original.root, copy.root, dirs_exist_ok=True, ignore=ignored)
    copy.disk.owners.update(original.disk.owners)
    copy.units.enable(*original.units.enabled())
    copy.units.reload_configuration()
    return copy


def give_tunnel(world, holder, other):
    world.net.heal()
    world.net.partition([other], [name for name in world.net.nodes if name != other])
    return holder


def boot_copy(world, name):
    copy_disk(world, name)
    give_tunnel(world, "x", name)
    world.boot("x")
    world.settle()


def take_turns(world, name, rounds):
    """The copy has the tunnels afterwards."""
    others = [one for one in joined(world) if one not in (name, "x")]
    for _ in range(rounds):
        for holder, other in ((name, "x"), ("x", name)):
            world.timers(give_tunnel(world, holder, other), *others, seconds=30.0)


def plug_card(node, mac):
    card = node.paths.network_devices / "eth0"
    (card / "device").mkdir(parents=True, exist_ok=True)
    (card / "address").write_text(f"{mac}\n")


def reboot(world, name):
    world.off(name, seconds=10.0)
    world.boot(name)
    world.settle()


def rename(world, name, old):
    """Give the copy its own name in the spec."""
    spec = world.net.nodes[name].paths.spec
    spec.write_text(spec.read_text().replace(f"name: {old}}}", f"name: {name}}}"))


def content_of_roster(world, name):
    """Return the member's records, without what a copy's announcement changes."""
    return {repr(_content(one.body)) for one in world.loaded(name).roster.entries.values()}


def _content(body):
    if not isinstance(body, SelfRecord):
        return body
    versions = [word for word in body.versions if word != "new-machine.v1"]
    return fields_of(body) | {"counter": None, "time": None, "versions": versions}
