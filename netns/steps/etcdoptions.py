"""Changes the section `etcd` of a member's spec, and applies the change."""

from __future__ import annotations

import json

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name

SPEC = "/etc/keel/spec.yaml"


def write(lab: Lab, name: Name, options: str) -> None:
    """Replace the section with `options`, such as "election_ms: 1500"."""
    lines = lab.exec(name, ["grep", "-v", "^etcd:", SPEC]).stdout
    lab.put(name, SPEC, f"{lines}etcd: {{{options}}}\n", mode=0o640)


def apply(lab: Lab, name: Name) -> None:
    """Run `keel spec apply` until the other voters have agreed to the restart."""

    def is_applied() -> bool:
        argv = ["keel", "spec", "apply", "--json"]
        document = json.loads(lab.exec(name, argv, timeout=PATIENCE_SECONDS).stdout)
        return not document["restart_due"] and not document["waiting"]

    lab.wait(is_applied, PATIENCE_SECONDS, f"{name} to apply its spec")
