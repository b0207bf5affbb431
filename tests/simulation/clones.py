"""A copy of a machine that runs beside its original.

WireGuard gives a tunnel to the machine that has made the last handshake. So each of the two gets
the tunnels whenever keel runs on it, and they take turns in between. A member behind NAT keeps its
tunnel to the original, because its router drops the packets from the copy's address.
"""

from functools import partial

from keel.values.types import RELAY_NETWORK


def plug_card(node, mac):
    """A hypervisor gives a copied machine another MAC address."""
    card = node.paths.network_devices / "eth0"
    (card / "device").mkdir(parents=True, exist_ok=True)
    (card / "address").write_text(f"{mac}\n")


class Clones:
    def __init__(self, site):
        self._site = site
        self.originals = {}
        """The original of each copy, even of a copy that is off by now."""
        self._displaced = set()
        """The machines whose twin has the tunnels."""
        self._turn = 0

    def make(self, original):
        site = self._site
        if not self.originals:
            net, etcd = site.world.net, site.world.etcd
            net.is_cut = partial(self._is_cut, net.is_cut)
            etcd.are_apart = self._are_apart
        copy = site.new_machine()
        self.originals[copy] = original
        site.dead.add(copy)  # The operator does not count on this machine.
        site.disks.take_image(original)
        site.disks.restore(copy, "disk", site.disks.images[original])
        site.new_machine()
        self.take_tunnels(copy)
        site.world.boot(copy)

    def running(self):
        return [copy for copy in self.originals if self._site.nodes[copy].alive]

    def has_had_twin(self, machine):
        return machine in (*self.originals, *self.originals.values())

    def shut_down(self, original=None):
        for copy in self.running():
            if original in (None, self.originals[copy]):
                self._site.say(f"The operator shuts down {copy}, which is a copy.")
                self._site.nodes[copy].power_off()

    def take_tunnels(self, machine):
        for copy in self.running():
            if machine in (pair := {copy, self.originals[copy]}):
                self._displaced = (self._displaced | pair) - {machine}

    def take_turns(self):
        self._turn += 1
        for copy in self.running():
            self.take_tunnels(copy if self._turn % 2 else self.originals[copy])

    def _has_lost_tunnel(self, machine, peer):
        """A twin takes no tunnel if it is off, has another key by now, or lacks that peer's
        present address."""
        if machine not in (self._displaced if self._site.is_public(peer) else self.originals):
            return False
        nodes = self._site.nodes
        own, wanted = _keys(nodes[machine]), _keys(nodes[peer])
        twins = (node for name, node in nodes.items() if name != machine)
        devices = (device for twin in twins for device in twin.wireguard.devices.values())
        entries = (one.peers.get(key) for one in devices if one.key in own for key in wanted)
        return any(_may_lead_to(entry, nodes[peer]) for entry in entries if entry)

    def _are_apart(self, one, other):
        if one == other:
            return False
        are_twins = self.originals.get(one, one) == self.originals.get(other, other)
        return are_twins or self._has_lost_tunnel(one, other) or self._has_lost_tunnel(other, one)

    def _is_cut(self, is_cut, one, other):
        return is_cut(one, other) or self._are_apart(one, other)


def _may_lead_to(entry, node):
    host = entry.endpoint and entry.endpoint.host
    return host in (None, node.outside) or host in RELAY_NETWORK


def _keys(node):
    return {device.key for device in node.wireguard.devices.values()}
