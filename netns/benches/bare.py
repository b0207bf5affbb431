"""Runs bare etcd, which is etcd without keel, on the appliances of a keel mesh.

Bare etcd has the same overlay, binary, certificates and settings, and is started by hand.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv6Interface

from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import etcdcluster

DIR = "/var/lib/bare-etcd"
ENV = "/etc/etcd/bare.env"
UNIT = "bare-etcd"
START = (
    *("systemd-run", "--no-block", "--collect", f"--unit={UNIT}", "--property=User=etcd"),
    *(f"--property=EnvironmentFile={ENV}", "/usr/bin/etcd"),
)
KEEL_TEND = (
    "keel-mesh-etcd.timer",
    "keel-mesh-etcd-fast.timer",
    "keel-mesh-etcd.service",
    "keel-mesh-etcd-fast.service",
    "keel-passes.socket",
    "keel-passes.service",
)
KEEL_SYNC = (
    *("keel-mesh-sync.timer", "keel-mesh-sync.service"),
    *("keel-channel.socket", "keel-channel.service"),  # Closes etcd's dead connections.
)
KERNEL_DEFAULTS = ("net.ipv4.tcp_rto_max_ms=120000", "net.ipv4.tcp_retries2=15")


def install(lab: Lab, names: Sequence[Name], token: str) -> str:
    """Stop keel's etcd, install bare etcd's settings, and return the first member's settings.

    keel's cluster must be healthy. The etcd timers and the worker would restart etcd. They are
    masked, because a pass that is still running can start a stopped timer again.
    """
    etcdcluster.wait_for_voters(lab, names)
    for name in names:
        lab.exec(name, ["systemctl", "mask", "--runtime", "--now", *KEEL_TEND])
    for name in names:
        lab.exec(name, ["systemctl", "stop", "etcd.service"])
    shown = ""
    for name in names:
        text = settings(lab.exec(name, ["cat", "/etc/etcd/keel/etcd.env"]).stdout, token)
        lab.put(name, ENV, text)
        shown = shown or text
        lab.exec(name, ["install", "-d", "-o", "etcd", "-m", "0700", DIR])
    return shown


def settings(env: str, token: str) -> str:
    """Change keel's environment file so that it bootstraps a separate cluster."""
    found = dict(line.split("=", 1) for line in env.splitlines() if not line.startswith("#"))
    found |= {
        "ETCD_DATA_DIR": DIR,
        "ETCD_INITIAL_CLUSTER_STATE": "new",
        "ETCD_INITIAL_CLUSTER_TOKEN": token,
    }
    return "".join(f"{key}={value}\n" for key, value in found.items())


def new_cluster(lab: Lab, names: Sequence[Name], changes: Mapping[str, str] | None = None) -> None:
    """After `install`, replace any cluster of bare etcd with an empty one on these members."""
    stop = f"systemctl kill --signal=KILL {UNIT}; systemctl stop {UNIT}; rm -rf {DIR}/member"
    for name in lab.state().members:
        lab.exec(name, ["sh", "-c", stop])
    for name in names:
        start_empty(lab, name, names, {"ETCD_INITIAL_CLUSTER_STATE": "new", **(changes or {})})
    etcdcluster.wait_for_voters(lab, names)


def start_empty(lab: Lab, name: Name, members: Sequence[Name], changes: Mapping[str, str]) -> None:
    """Start bare etcd as one of these members. The changes stay in its environment file."""
    cluster = ",".join(f"{member}={peer_url(lab, member)}" for member in members)
    added = {"ETCD_NAME": name, "ETCD_INITIAL_CLUSTER": cluster, **changes}
    lines = "".join(f"{key}={value}\n" for key, value in added.items())
    lab.exec(name, ["tee", "--append", ENV], input=lines)  # systemd uses a variable's last line.
    lab.exec(name, START)


def peer_url(lab: Lab, name: Name) -> str:
    return f"https://[{etcdcluster.address(lab, name)}]:2380"


def without_keel(lab: Lab, names: Sequence[Name], algorithm: str = "cubic") -> None:
    """Restore Debian's TCP defaults and stop the units that tune TCP or close connections.

    The route names the algorithm, because not every machine allows CUBIC as an appliance's default.
    """
    for name in names:
        lab.exec(name, ["systemctl", "stop", *KEEL_SYNC])
        for setting in KERNEL_DEFAULTS:
            lab.exec(name, ["sysctl", "-q", "-w", setting], check=False)  # A kernel may lack one.
        prefix = IPv6Interface((etcdcluster.address(lab, name), 64)).network
        lab.exec(name, ["ip", "route", "change", str(prefix), "dev", "keel0", "congctl", algorithm])
