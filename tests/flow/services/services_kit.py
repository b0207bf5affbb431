"""A cluster of a, b and c, in which a and b run the service shop."""

import json
import re

from keel.mesh.services.registry import PREFIX
from tests.fakes.services import FakeServices, Program
from tests.flow.commands import typed
from tests.flow.growing import the_cluster, three_voters
from tests.flow.node.hosts_kit import DEBIAN

UNIT = "shop.service"
NAME = "shop.service.keel"
SHOP = {"port": 8080, "check": "/ready"}


class Mesh:
    def __init__(self, world):
        self.world = world
        self.services = FakeServices(world.net)
        for node in world.net.nodes.values():
            node.paths.hosts.write_bytes(DEBIAN)

    def edit(self, name, **services):
        spec = self.world.host(name).paths.spec
        others = re.sub(r"(?m)^services:.*\n", "", spec.read_text())
        spec.write_text(f"{others}services: {json.dumps(services)}\n")

    def declare(self, name, **services):
        self.edit(name, **services)
        status, out, err = typed(self.world, name, "spec apply")
        assert status == 0, (out, err)
        self.world.settle()
        self.services.run(3)
        return "\n".join([out, *err])

    def serve(self, name, program=None, **more):
        self.services.install(name, UNIT, program or Program(8080))
        self.services.start(name, UNIT)
        return self.declare(name, shop=SHOP | more)

    def addresses(self, on, host_name=NAME):
        lines = (line.split() for line in self.world.host(on).paths.hosts.read_text().splitlines())
        return [line[0] for line in lines if line[1:] == [host_name] and line[0][0] != "#"]

    def leads_to(self, on):
        """The members to which the name leads, in alphabetical order."""
        members = {str(one.address): one.display for one in self.world.loaded(on).view.members}
        return "".join(sorted(members[one] for one in self.addresses(on) if ":" in one))

    def keys(self):
        data = the_cluster(self.world).data
        return {key.decode(): value.decode() for key, value in data.items() if key != b"early"}

    def registered(self):
        start = f"{PREFIX}/keel/service/shop/"
        return "".join(sorted(key[len(start) :] for key in self.keys() if key.startswith(start)))


def with_shop(scratch):
    mesh = Mesh(three_voters(scratch))
    for name in "ab":
        mesh.serve(name)
    return mesh
