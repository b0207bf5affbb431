"""Measures the CPU time of `keel mesh status` in a large simulated mesh.

    python -m tests.scale_status

The time in the simulated network, which includes the other members' work, does not count.
"""

import json
import statistics
import tempfile
import time
from pathlib import Path

from keel.mesh.membership import roster
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.node import spec_file, store
from keel.values.record_types import replace
from keel.values.types import Capability, Secret
from tests import scale
from tests.factories_mesh import Mesh, hashed, seal
from tests.flow.commands import document
from tests.flow.world import World

MEMBERS = (10, 30, 90)
TIMES = 3


def cpu_seconds(names):
    """Return the medians with all members up, and with a third of the members off."""
    with tempfile.TemporaryDirectory() as scratch:
        world = _mesh(Path(scratch), names)
        healthy = [_status(world, names[0], up=len(names)) for _ in range(TIMES)]
        off = names[1::3]
        for name in off:
            world.net.nodes[name].power_off()
        world.net.clock.sleep(60)
        outage = [_status(world, names[0], up=len(names) - len(off)) for _ in range(TIMES)]
    return statistics.median(healthy), statistics.median(outage)


def _mesh(scratch, names):
    """Write each member's state directly, because so many joins would take minutes."""
    world, mesh = World(scratch), Mesh()
    records = [mesh.admission(names[0], name) for name in names[1:]]
    for name in names:
        endpoints = (world.node(name, mode="cloud").endpoint(51820),)
        body = replace(mesh.self_body(name), endpoints=endpoints, capability=Capability.NONE)
        records.append(seal("self", body, name))
    shared = roster.merge(mesh.empty, records).roster
    for name in names:
        host = world.host(name)
        store.save_roster(host, shared)
        store.save_key(host, host.paths.signing_key, Secret(hashed("sign", name)))
        store.save_key(host, host.paths.wireguard_key, Secret(hashed("wg", name)))
        store.save_trust(host, TrustStore())
        store.save_genesis(host, mesh.genesis_raw)
        spec_file.update_cache(host)
        world.up(name)
        host.units.start("keel-channel.socket")
    world.net.clock.sleep(15)
    return world


def _status(world, name, *, up):
    elsewhere = []

    def uncounted(function):
        def call(*args, **kwargs):
            begun, inner = time.process_time(), len(elsewhere)
            try:
                return function(*args, **kwargs)
            finally:
                elsewhere[inner:] = [time.process_time() - begun]

        return call

    world.net.send, world.net.clock.sleep = map(uncounted, (world.net.send, world.net.clock.sleep))
    begun = time.process_time()
    _, status = document(world, name, "mesh status")
    seconds = time.process_time() - begun - sum(elsewhere)
    del world.net.send, world.net.clock.sleep
    assert status["verdict"]["members_up"] == up
    return seconds


if __name__ == "__main__":
    print(json.dumps({count: cpu_seconds(scale.names(count)) for count in MEMBERS}))
