"""Helpers that change etcd's quota, and follow the hints about it."""

import re

from keel.places.unit_names import ETCD_UNIT
from keel.values.record_types import replace
from tests.flow.arranged import arranged
from tests.flow.commands import document
from tests.flow.growing import three_voters

MB = 1 << 20


def write(world, name, options):
    spec = world.host(name).paths.spec
    kept = [line for line in spec.read_text().splitlines() if not line.startswith("etcd:")]
    spec.write_text("\n".join([*kept, f"etcd: {{{options}}}\n"]))


def apply(world, names, options):
    for name in names:
        write(world, name, options)
        status, applied = document(world, name, "spec apply")
        assert status == 0, applied
        world.settle()


def follow(world, hint, *, here=None):
    """Make the edit that the hint asks for, and apply it."""
    pattern = (
        r"set etcd\.(\w+) to (\d+) in /etc/keel/spec\.yaml on (.+?), and run `keel spec apply`"
    )
    setting, value, where = re.search(pattern, hint).groups()
    apply(world, re.findall(r"\b\w\b", where) or here, f"{setting}: {value}")


def edit_unit(world, name, megabytes):
    """Do what `systemctl edit etcd` does."""
    unit = world.net.nodes[name].units.unit(ETCD_UNIT)
    entry = f"ETCD_QUOTA_BACKEND_BYTES={megabytes * MB}" if megabytes else ""
    unit.runs = replace(unit.runs, environment=entry)


def running(world, name):
    return world.etcd.processes[name].quota >> 20


@arranged
def with_large_quota(scratch):
    world = three_voters(scratch)
    apply(world, "abc", "quota_mb: 512")
    world.timers(*"abc", seconds=7.0)
    return world
