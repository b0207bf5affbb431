"""Lets a member's disk grow older than a snapshot of it, in a way that the others remember."""

import json
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import etcdcluster


def age_disks(lab: Lab, names: tuple[Name, ...]) -> None:
    """Raise each disk counter above the snapshot's. keel counts hours and starts of etcd."""
    for name in names:
        before = disk_counter(lab, name)
        lab.exec(name, ["systemctl", "restart", "etcd.service"])
        etcdcluster.wait_for_voters(lab, (name,))
        wait_for_count(lab, name, above=before)


def wait_for_count(lab: Lab, name: Name, *, above: int = 0) -> None:
    counted = partial(counts_more, lab, name, above)
    lab.wait(counted, PATIENCE_SECONDS, f"{name} to count and publish the start of its etcd")


def counts_more(lab: Lab, name: Name, before: int) -> bool:
    """Run a pass, and return whether the disk counter has grown and is published.

    A member publishes the age in its self record, which it does not sign while it catches up.
    """
    output = lab.exec(name, ["keel", "mesh", "etcd", "tend", "-v"], check=False).stdout
    return "counted less than an hour ago" in output and disk_counter(lab, name) > before


def disk_counter(lab: Lab, name: Name) -> int:
    output = lab.exec(name, ["cat", "/var/lib/keel/etcd/lived"], check=False).stdout
    return int(json.loads(output)["counter"]) if output else 0
