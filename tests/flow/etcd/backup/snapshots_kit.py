"""Helpers that test_snapshots.py shares with other tests."""

import contextlib

from keel.mesh.etcd.backup import daily, snapshots
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.results.errors import (
    Refused,
)


def taken(world, name="a"):
    return [one.taken for one in snapshots.stored(world.host(name))]


def step(world, name="a"):
    """Run only the tend's snapshot step, and the unit that the step starts."""
    host = world.host(name)
    try:
        return daily.snapshot_daily(State(host, store.require(host)))
    finally:
        world.settle()


def pass_day(world, *, hours=24):
    for _ in range(hours):
        world.net.clock.sleep(3600)
        for name in "abc":
            with contextlib.suppress(Refused):
                step(world, name)


SPEC = """\
installation: {{mode: cloud_advanced}}
node: {{name: a}}
backup: {backup}
"""


def wants(world, backup):
    """Set `backup` in the spec of a."""
    world.net.nodes["a"].paths.spec.write_text(SPEC.format(backup=backup))
    return world.spec("a").backup
