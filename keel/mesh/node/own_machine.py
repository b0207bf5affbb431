"""Decides whether this node may change the mesh from this machine, which may be a copy.

A node remembers the machine on which its keys were made. On any other machine, the disk was either
moved or copied. It takes minutes to find out whether the original still runs
(keel.mesh.node.clone_watch), which is too long for every boot. So a copy that keeps a MAC address
is not held back until the two machines have noticed each other.

Invariants:
* A machine is foreign if it shares no identifier with the remembered machine. A change of the
  identifiers without a boot makes no machine foreign.
* While `doubt` has a reason, the node signs no new content, admits no node, runs no step of the
  tend except the alerts, and serves no request that changes something.
* (M1) A foreign machine becomes the node's own machine only if no other machine has signed with
  the node's key for five minutes, and then only in one of three cases: the node has announced
  itself five minutes ago and still reaches a member, the mesh has no other member, or the operator
  says so. The silence of all members proves nothing.
* (M2) A command changes nothing on either of two machines that answer each other's records,
  because both may take themselves for the original.
"""

from pathlib import Path

from keel.mesh.node import catch_up, clone_watch, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Waiting
from keel.values.record_types import StateRecord

_WHAT = "this node"
_CHECK = "the check for a cloned machine"
_LATER = "If the other machine is off by now, run this command again after five minutes"
_DETACH = "`keel mesh leave --copy`"

IS_COPY = Waiting(
    what=_WHAT,
    waiting_for="the operator",
    why="this machine is a copy of a member, and another machine runs with the same keys",
    remedy=f"shut down this machine, or run {_DETACH} to use it as a new node. If this machine"
    " replaces the other machine, shut down the other machine instead",
)
MAY_BE_COPY = Waiting(
    what=_WHAT,
    waiting_for=_CHECK,
    why="this disk was moved or copied to another machine, and the original may still be running",
    remedy="wait five minutes. keel continues automatically if the original machine does not"
    f" respond. If this machine is a copy, run {_DETACH} to use it as a new node",
)
CANNOT_CHECK = Waiting(
    what=_WHAT,
    waiting_for=_CHECK,
    why="this disk was moved or copied to another machine, and no member has responded that could"
    " show whether the original is still running",
    remedy="the check ends five minutes after a member responds. If no member can respond, and the"
    " original machine is permanently off, run `keel mesh up --moved`. If this machine is a copy,"
    f" run {_DETACH} to use it as a new node",
)


class Machine(StateRecord, frozen=True, kw_only=True):
    """machine.json."""

    machine: tuple[str, ...] | None = None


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


def is_foreign(host: Host, file: Path | None = None) -> bool:
    """Whether keel's state was made on another machine. An unfinished join has its own `file`."""
    if host.files.exists(host.paths.machine_checked):
        return False
    # The state of 0.12.0 has the machine only in the disk counter, in a field of the same name.
    paths = (file,) if file else (host.paths.machine, host.paths.disk_counter)
    stored = next(filter(None, (store.load_optional(host, Machine, path) for path in paths)), None)
    if stored is None or not stored.machine:
        return False
    current = identify(host)
    return bool(current) and set(current).isdisjoint(stored.machine)


def doubt(host: Host, node: Node) -> Waiting | None:
    """Return the reason why this machine must not act as the node, or None (M1)."""
    if not is_foreign(host) or node.key in node.view.removed:
        return None
    if clone_watch.is_cloned(host, node):
        return IS_COPY
    if len(node.view.members) == 1:
        return None
    if catch_up.is_behind(host):
        return CANNOT_CHECK
    signed = clone_watch.load(host, node)
    if signed is None or host.clock.monotonic() - signed.first_at < clone_watch.QUIET_SECONDS:
        return MAY_BE_COPY
    return None


def remember(host: Host, file: Path | None = None) -> None:
    """Make this machine the node's own machine. The caller holds the lock."""
    current = Machine(machine=identify(host))
    if not current.machine:  # A container has no address early in its boot.
        return
    file = file or host.paths.machine
    if store.load_optional(host, Machine, file) != current:
        host.files.make_dir(file.parent)
        store.save_optional(host, file, current)
    if not host.files.exists(host.paths.machine_checked):
        store.save_optional(host, host.paths.machine_checked, b"")


def remember_unless_in_doubt(host: Host, node: Node) -> bool:
    """Return whether a foreign machine has passed the check. The caller holds the lock."""
    if doubt(host, node) is not None:
        return False
    was_foreign = is_foreign(host)
    remember(host)
    return was_foreign


def refuse_command(host: Host, node: Node) -> None:
    """Refuse a command that could change the mesh (M2)."""
    wait = doubt(host, node)
    if wait is IS_COPY:
        raise Refused("machine-copied", wait.why, f"{wait.remedy}. {_LATER}")
    if wait is not None:
        raise Refused("machine-unchecked", wait.why, wait.remedy)
    if node.me is not None and clone_watch.has_twin(host, node):
        raise Refused(
            "machine-copied",
            "two machines are running with this node's keys",
            f"shut down the copy, or run {_DETACH} there to use it as a new node. {_LATER}",
        )


def refuse_request(host: Host, node: Node) -> None:
    """Refuse another node's request for a change. That node prints the texts."""
    if doubt(host, node) is not None:
        raise Refused(
            "member-unchecked",
            f"the disk of {node.name} was moved or copied to another machine, which changes"
            " nothing while the original may be running",
            "run the same command again after five minutes. If the error remains, run"
            f" `keel mesh status` on {node.name}",
        )
