"""Holds etcd's start back on a machine that may be a copy of a running member.

Two machines that act as one voter can lose acknowledged writes. It takes minutes to find out
whether the original still runs (keel.mesh.node.clone_watch), which is too long for every boot. So
etcd waits only where the disk is in another machine than the one in which etcd last served.
"""

from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import clone_watch
from keel.mesh.node.store import Node
from keel.outcome import Waiting
from keel.ports import Host

WHAT = "the start of etcd"
IS_COPY = Waiting(
    what=WHAT,
    waiting_for="the operator",
    why="this machine is a copy: another machine runs with the same keys",
    remedy="shut this machine down; docs/trouble.md describes the rest under `clone`",
)
MAY_BE_COPY = Waiting(
    what=WHAT,
    waiting_for="the check for a clone",
    why="this disk was moved or copied to another machine, and the original may still run",
    remedy="wait five minutes: etcd starts by itself if the original does not answer",
)


def identify(host: Host) -> tuple[str, ...]:
    """The MAC addresses of the network cards, which a hypervisor changes when it copies a machine.
    A container has no card, and is identified by its IP addresses."""
    devices = host.paths.network_devices
    cards = [
        name for name in host.files.names(devices) if host.files.exists(devices / name / "device")
    ]
    raws = (host.files.read(devices / name / "address") or b"" for name in cards)
    macs = {raw.decode(errors="replace").strip() for raw in raws} - {""}
    return tuple(sorted(macs or {str(own.host) for own in host.machine.underlay_endpoints(1)}))


def wait_before_start(host: Host, node: Node, *, is_cut_off: bool = False) -> Waiting | None:
    """Why etcd must not start on this machine yet. `is_cut_off`: no member answers, so a boot that
    has not announced itself could wait for ever."""
    last = files.load_disk_age(host).machine
    if not last or files.load_cluster(host).stage is not Stage.FORMED:
        return None
    current = identify(host)
    if not current or set(current) & set(last):
        return None
    if clone_watch.is_cloned(host, node):
        return IS_COPY
    signed = clone_watch.load(host, node)
    if signed is None:
        return None if is_cut_off else MAY_BE_COPY
    is_checked = host.clock.monotonic() - signed.first_at >= clone_watch.QUIET_SECONDS
    return None if is_checked else MAY_BE_COPY
