"""A copy of a machine that runs beside its original.

WireGuard gives a tunnel to the machine that has made the last handshake. So each of the two gets
the tunnels whenever keel runs on it, and they take turns in between. A member behind NAT keeps its
tunnel, because its router drops the packets from the other machine's address.
"""

from functools import partial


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
            etcd.reaches = partial(self._reaches, etcd.reaches)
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

    def _is_displaced(self, machine):
        """A twin that is off, or has another WireGuard key by now, takes no tunnel."""
        if machine not in self._displaced:
            return False
        nodes = self._site.nodes
        keys = {device.key for device in nodes[machine].wireguard.devices.values()}
        twins = (node for name, node in nodes.items() if name != machine)
        return any(one.key in keys for twin in twins for one in twin.wireguard.devices.values())

    def _are_apart(self, one, other):
        pairs = ((one, other), (other, one))
        return any(self._is_displaced(twin) and self._site.is_public(peer) for twin, peer in pairs)

    def _is_cut(self, is_cut, one, other):
        return is_cut(one, other) or self._are_apart(one, other)

    def _reaches(self, reaches, one, other):
        is_apart = self._are_apart(one.node.name, other.node.name)
        return (one is other or not is_apart) and reaches(one, other)
