"""Reads this node's own files, units and interfaces for the status. Read-only."""

from collections.abc import Iterator
from pathlib import Path

from keel.mesh.etcd.backup import restore_record
from keel.mesh.invite.files import load_pending_join
from keel.mesh.monitoring.deciding.local_report import (
    LocalReport,
    NoKeyOutside,
    PrivateDirectory,
    RecoveryGap,
    UnfinishedRestore,
    UnusableDisk,
)
from keel.mesh.monitoring.observing import heartbeat, space
from keel.mesh.node import (
    clone_watch,
    data_disk,
    etcd_proxy,
    hosts_file,
    last_pass,
    set_aside,
    space_sample,
)
from keel.mesh.node.store import Node
from keel.mesh.recovery import consent
from keel.mesh.wireguard import bridge_survey
from keel.ports import Host
from keel.results.errors import KeelError
from keel.spec.model import Spec

MAX_FIREWALL_BYTES = 4 << 20  # A larger /etc/nftables.conf is not checked.
FULL_DISK_BYTES = 1 << 20  # `keel mesh doctor` has higher limits, and so reports a disk earlier.


def collect(
    host: Host,
    spec: Spec,
    node: Node,
    recovery_gap: RecoveryGap | None,
    no_key_outside: NoKeyOutside | None,
    *,
    has_interface: bool,
) -> LocalReport:
    """A feature that this node does not use costs no call."""
    is_joining = host.files.exists(host.paths.pending_join(node.mesh))
    join = load_pending_join(host, node.mesh) if is_joining else None
    bridges = spec.network.bridges
    unusable = unusable_disk(host)
    return LocalReport(
        time=host.clock.now(),
        directories=() if unusable else tuple(private_directories(host)),
        unusable_disk=unusable,
        full_directory=None if unusable else _directory_on_full_disk(host),
        low_directory=space.low_directory(host, was_low=space_sample.load(host, node.me).low_disk),
        has_unproven_clone=_has_unproven_clone(host, node),
        damaged_files=tuple(set_aside.list_damaged(host)),
        failed_sync=last_pass.failed_sync(host),
        hosts_error=hosts_file.current_problem(host),
        heartbeat_error=heartbeat.last_error(host, spec),
        recovery_gap=recovery_gap,
        no_key_outside=no_key_outside,
        is_joining=is_joining,
        inviter=join.inviter if join else None,
        unfinished_restore=_unfinished_restore(host, node),
        replacing=consent.in_force(host, node),
        has_saved_relay_table=_has_saved_relay_table(host),
        firewall_tables=host.machine.firewall_tables() if has_interface else None,
        can_relay=has_interface and not host.files.exists(host.paths.cannot_relay),
        is_proxy_down=etcd_proxy.is_down(host),
        bridges=bridge_survey.survey(bridges, host.links().interfaces()) if bridges else None,
        ipv4_routes=host.links().ipv4_routes() if node.me and node.me.ipv4_range else (),
    )


def private_directories(host: Host) -> Iterator[PrivateDirectory]:
    """Yield the directories for keys or data that exist."""
    paths = host.paths
    owners = dict.fromkeys((paths.mesh, paths.etcd), "root")
    owners |= dict.fromkeys((paths.etcd_data.parent, paths.etcd_data, paths.etcd_config), "etcd")
    for path, proper_owner in owners.items():
        if access := host.files.access(path):
            mode, owner = access
            yield PrivateDirectory(path=path, mode=mode, owner=owner, proper_owner=proper_owner)


def unusable_disk(host: Host) -> UnusableDisk | None:
    """Return only the first fault, because both directories are usually on the same disk."""
    for directory in data_disk.directories(host):
        if error := data_disk.fault(host, directory):
            return UnusableDisk(directory=directory, why=error.summary(), remedy=error.remedy())
    return None


def _directory_on_full_disk(host: Host) -> Path | None:
    """Return only the first such directory, because both are usually on the same disk."""
    for directory in data_disk.directories(host):
        if host.files.exists(directory) and host.machine.free_bytes(directory) < FULL_DISK_BYTES:
            return directory
    return None


def _has_unproven_clone(host: Host, node: Node) -> bool:
    """A ping carries only one of a clone's two records. That record displaces the proof in the
    roster, so the roster alone may not show the clone."""
    me = node.me
    return me is not None and len(me.self_hashes) < 2 and clone_watch.has_twin(host, node)


def _unfinished_restore(host: Host, node: Node) -> UnfinishedRestore | None:
    if text := restore_record.describe_unfinished(host, node.mesh):
        remedy = restore_record.how_to_settle(host, node.mesh)
        return UnfinishedRestore(record=host.paths.unfinished_restore, text=text, remedy=remedy)
    return None


def _has_saved_relay_table(host: Host) -> bool:
    """That table names an interface that does not exist yet when nftables.service starts."""
    try:
        rules = host.files.read_shared(host.paths.nftables_conf, max_bytes=MAX_FIREWALL_BYTES)
    except KeelError:
        return False
    lines = (rules or b"").splitlines()
    return any(line.split() == [b"table", b"netdev", b"keel", b"{"] for line in lines)
