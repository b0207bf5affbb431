"""Finds etcd's leader by asking each member."""

from __future__ import annotations

import json
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import etcdcluster


def leader_of(lab: Lab, names: Sequence[Name]) -> Name:
    """The member that reports itself as leader. Raises TimeoutError without one."""
    found: list[Name] = []

    def led() -> bool:
        found[:] = [name for name in names if _leads(lab, name)]
        return len(found) == 1

    lab.wait(led, PATIENCE_SECONDS, "one leader")
    return found[0]


def _leads(lab: Lab, name: Name) -> bool:
    done = etcdcluster.etcdctl(lab, name, "endpoint", "status", "-w", "json", check=False)
    if done.returncode != 0:
        return False
    status = json.loads(done.stdout)[0]["Status"]
    return bool(status["header"]["member_id"] == status.get("leader", 0))
