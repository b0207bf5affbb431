"""Observes whether wireguard-go sends its packets in batches (keel.mesh.reach.batches)."""

from __future__ import annotations

import json

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name


def are_allowed(lab: Lab, name: Name) -> bool:
    (link,) = json.loads(lab.exec(name, ["ip", "-j", "-d", "link", "show", "keel0"]).stdout)
    return int(link["gso_max_segs"]) > 1


def wait_until_allowed(lab: Lab, *members: Name) -> None:
    """A member allows batches a minute after its channel has started. Raises TimeoutError."""
    what = f"{', '.join(members)} to send batches"
    lab.wait(lambda: all(are_allowed(lab, name) for name in members), PATIENCE_SECONDS, what)
