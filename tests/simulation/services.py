"""The operator's service `shop`, its registrars, and what must hold for its name and its keys."""

import re
from ipaddress import ip_address

from keel.mesh.services import reports
from keel.results.errors import KeelError
from tests.fakes.effects import Crash
from tests.fakes.services import FakeServices, Program
from tests.flow.node.hosts_kit import DEBIAN
from tests.simulation.fault import Fault

UNIT = "shop.service"
KEYS = b"/skydns/keel/service/shop/"
SECONDS = 2 * reports.SILENCE_SECONDS + 4
"""Enough for a registrar to read its state again, and for a silence in only one direction."""


class Services:
    def __init__(self, site):
        self._site = site
        self._fake = FakeServices(site.world.net, tolerated=(KeelError, Crash))
        self.crashed = set()

    def declare(self, machine, *, with_credentials):
        self._fake.install(machine, UNIT, Program(8080))
        credentials = ", credentials_for: nobody" if with_credentials else ""
        self._edit(machine, f"services: {{shop: {{port: 8080{credentials}}}}}\n")

    def withdraw(self, machine):
        self._edit(machine, "")

    def _edit(self, machine, section):
        spec = self._site.nodes[machine].paths.spec
        spec.write_text(re.sub(r"(?m)^services:.*\n", "", spec.read_text() + "\n") + section)

    def crash(self, machine):
        self.crashed.add(machine)
        self._fake.crash(machine, UNIT)

    def work(self):
        """Start the programs, as a boot does, and let the registrars run."""
        if not self._fake.programs:
            return
        for machine, node in self._site.nodes.items():
            if not node.paths.hosts.exists():
                node.paths.hosts.write_bytes(DEBIAN)
            if machine in self._fake.programs and node.alive and machine not in self.crashed:
                self._fake.start(machine, UNIT)
        self._fake.run(SECONDS, step=2.0)

    def check(self):
        """The name leads only to running programs that the member reaches."""
        self.work()
        site = self._site
        for machine in site.in_mesh():
            process = self._fake.running.get(machine)
            if process is None or not site.nodes[machine].machine.free or site.clones.running():
                continue
            for address in self._addresses(machine):
                owner = site.world.net.owner_of(address)
                serves = owner is not None and owner.units.unit(UNIT).active
                if not (serves and site.world.net.connected(site.nodes[machine], address)):
                    raise Fault("a service's name leads to no program", f"{machine}: {address}")

    def check_whole(self):
        """In a healthy mesh, every member has every instance, and so has etcd."""
        self.work()
        site = self._site
        serving = [site.node_of(one) for one in site.in_mesh() if site.world.spec(one).services]
        for machine in site.in_mesh():
            if self._addresses(machine) != {node.address for node in serving}:
                raise Fault("a service's name lacks an instance", machine)
        keys = {KEYS + node.me.display.encode() for node in serving}
        voter = next(filter(site.may_vote, site.in_mesh()))
        if not keys <= site.served_cluster(voter).data.keys():
            raise Fault("etcd lacks the key of an instance")

    def _addresses(self, machine):
        hosts = self._site.nodes[machine].paths.hosts
        text = hosts.read_text() if hosts.exists() else ""
        return set(map(ip_address, re.findall(r"(?m)^(fd\S+) +shop\.service\.keel$", text)))
