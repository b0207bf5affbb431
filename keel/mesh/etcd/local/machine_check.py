"""Delays the start of etcd on a machine that may be a copy of a running member.

Two machines that act as one voter can lose acknowledged writes. It takes minutes to find out
whether the original still runs (keel.mesh.node.clone_watch), which is too long for every boot.
A copy that keeps a MAC address is not delayed, and the original may then need a recovery.

Invariants:
* etcd waits only if the cluster is formed, and this machine shares no identifier with the machine
  on which etcd last served.
* On such a machine etcd does not start while another machine signs with this node's key.
* (M1) On such a machine etcd starts only after this node has announced itself and has waited for
  five minutes. The exceptions are a node that reaches no member, and so cannot announce itself, and
  a machine on which etcd has served since the boot.
"""

from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import clone_watch
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.outcome import Waiting

WHAT = "the start of etcd"
IS_COPY = Waiting(
    what=WHAT,
    waiting_for="the operator",
    why="this machine is a copy of a member, and another machine runs with the same keys",
    remedy="shut down this machine. The section `clone` in docs/trouble.md has the next steps",
)
MAY_BE_COPY = Waiting(
    what=WHAT,
    waiting_for="the check for a cloned machine",
    why="this disk was moved or copied to another machine, and the original may still be running",
    remedy="wait five minutes. etcd starts automatically if the original machine does not respond",
)


def identify(host: Host) -> tuple[str, ...]:
    """Return the identifiers of this machine: the MAC addresses of its network cards.

    A hypervisor changes these addresses when it copies a machine. A container has no network card,
    so its IP addresses are returned instead.
    """
    devices = host.paths.network_devices
    cards = [
        name for name in host.files.names(devices) if host.files.exists(devices / name / "device")
    ]
    contents = (host.files.read(devices / name / "address") or b"" for name in cards)
    macs = {content.decode(errors="replace").strip() for content in contents} - {""}
    return tuple(sorted(macs or {str(own.host) for own in host.machine.underlay_endpoints(1)}))


def wait_before_start(host: Host, node: Node, *, is_cut_off: bool = False) -> Waiting | None:
    """Return the reason why etcd must not start on this machine yet, or None.

    `is_cut_off` means that no member responds. A node that has not announced itself since the boot
    would then wait forever (M1).
    """
    last = files.load_disk_age(host).machine
    if not last or files.load_cluster(host).stage is not Stage.FORMED:
        return None
    current = identify(host)
    if not current or set(current) & set(last):
        return None
    if clone_watch.is_cloned(host, node):
        return IS_COPY
    if host.files.exists(host.paths.disk_age_counted):  # Only a running machine's address changed.
        return None
    signed = clone_watch.load(host, node)
    if signed is None:
        return None if is_cut_off else MAY_BE_COPY
    is_checked = host.clock.monotonic() - signed.first_at >= clone_watch.QUIET_SECONDS
    return None if is_checked else MAY_BE_COPY
