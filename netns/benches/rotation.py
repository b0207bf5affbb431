"""Times a complete rotation of etcd's root certificate.

The reference is the work that a rotation cannot avoid: two rolling restarts of all members.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from netns.benches import rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import etcdcluster

RATIO = 2.0
RESTARTS = 2


def measure(lab: Lab, names: Sequence[Name]) -> Row:
    """Time a rotation on the first member, the signer, without an operator's pauses."""
    begun = time.monotonic()
    for _ in range(RESTARTS):
        for name in names:
            lab.exec(name, ["systemctl", "restart", "--no-block", "etcd.service"])
            etcdcluster.wait_for_write(lab, name, "restarted", name, etcdcluster.BOOTSTRAP_SECONDS)
    restarted = time.monotonic()
    for step in ("start", "drop-old"):
        etcdcluster.rotate(lab, names[0], step, "--follow")
    bare, keel = restarted - begun, time.monotonic() - restarted
    return Row(
        what=f"rotation of etcd's root certificate on {len(names)} members (s)",
        keel=rows.listed([keel], 0),
        beside=f"the restarts alone {bare:.0f}",
        goal=rows.ratios([keel], [bare], RATIO),
    )
