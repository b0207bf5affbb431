"""Changes the section `etcd` of a member's spec, and applies the change."""

from __future__ import annotations

import json
import re

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name

SPEC = "/etc/keel/spec.yaml"
QUOTA = "ETCD_QUOTA_BACKEND_BYTES"
SMALL_DROP_IN = "/etc/systemd/system/etcd.service.d/90-small-quota.conf"
SMALL_FILE = "/etc/default/etcd-small-quota"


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


def running_quota(lab: Lab, name: Name) -> int:
    """Return the quota in MB that the running etcd reports."""
    metrics = lab.exec(name, ["curl", "--silent", "http://[::1]:2381/metrics"]).stdout
    (quota,) = re.findall(r"^etcd_server_quota_backend_bytes (\S+)", metrics, re.MULTILINE)
    return round(float(quota) / 2**20)


def shrink_quota(lab: Lab, name: Name, megabytes: int | None) -> None:
    """Give etcd's next start a quota below keel's minimum, so that less data fills it.

    systemd reads this file after etcd.env. None returns to the cluster's quota.
    """
    if megabytes is None:
        lab.exec(name, ["rm", SMALL_DROP_IN, SMALL_FILE])
    else:
        lab.put(name, SMALL_FILE, f"{QUOTA}={megabytes << 20}\n")
        lab.put(name, SMALL_DROP_IN, f"[Service]\nEnvironmentFile={SMALL_FILE}\n")
    lab.exec(name, ["systemctl", "daemon-reload"])
