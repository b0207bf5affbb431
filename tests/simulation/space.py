"""Full disks, a growing database and the members' quotas, and what the operator does about them."""

import re
from functools import partial

from keel.places.unit_names import ETCD_UNIT
from tests.flow.faults.full_disk import Refusing, Trouble

MB = 1 << 20
ROOMY_BYTES = 10 << 30
NEEDED_BYTES = 20480
"""The program needs only the keys that writes.py knows. All other data is ballast."""


def fill(site, machine, free_mb):
    """Without any free space, keel's writes fail, and etcd stops and cannot start."""
    node = site.nodes[machine]
    node.machine.free = free_mb * MB
    if free_mb:
        return
    node.disk.refuse = Refusing(Trouble.FULL, left=0)
    guards = site.world.etcd.guards
    if machine in guards:
        guards[machine] = partial(_start_with_room, node, guards[machine])
    if machine in site.world.etcd.processes:
        node.units.restart(ETCD_UNIT, block=False)


def _start_with_room(node, guard):
    return bool(node.machine.free) and guard()


def make_room(site, machine):
    node = site.nodes[machine]
    node.machine.free = ROOMY_BYTES
    node.disk.refuse = lambda _: None


def grow(site, megabytes):
    """The program writes until the database has this size, or until a quota stops the writes."""
    etcd, cluster = site.world.etcd, site.serving_cluster()
    if cluster is None or cluster.full:
        return False
    applying = (one for one in etcd.processes.values() if one.cluster is cluster and etcd.led(one))
    etcd.used = max(etcd.used, min(megabytes * MB, *map(etcd.quota_of, applying)))
    return True


def delete_ballast(site):
    etcd = site.world.etcd
    if site.serving_cluster():
        etcd.history = etcd.used - NEEDED_BYTES


def leave_ballast_behind(site):
    etcd = site.world.etcd
    etcd.used, etcd.history = NEEDED_BYTES, 0


def set_quota(site, machine, megabytes):
    spec = site.nodes[machine].paths.spec
    text, count = re.subn(r"quota_mb: \d+", f"quota_mb: {megabytes}", spec.read_text())
    spec.write_text(text if count else f"{text}\netcd: {{quota_mb: {megabytes}}}\n")
