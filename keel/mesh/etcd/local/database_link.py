"""Keeps a second name for etcd's database, in case the leader sends another database.

etcd replaces its database by a rename. So a hard link keeps the old file, and takes no space until
then. The link exists all the time, because a leader that resumes from a snapshot with its memory
gives no warning. The tend renews the link after a comparison with the other voters
(keel.mesh.etcd.cluster.divergence).

Invariants:
* The link's name has the formation and the attempt. So abandoned data is never compared.
* A link that still awaits its comparison is not renewed.
* A failure never prevents the start.
"""

from contextlib import suppress
from pathlib import Path

from keel.mesh.etcdstate import Cluster, Stage, files
from keel.ports import Host
from keel.results.errors import DiskTrouble

PREFIX = "linked-db."


def create(host: Host) -> None:
    """Link the present database, unless an earlier one awaits its comparison."""
    with suppress(DiskTrouble):
        if not replaced(host):
            renew(host)


def replaced(host: Host) -> Path | None:
    """Return the link if etcd has replaced the database since."""
    link = _path(host, files.load_cluster(host))
    return link if _is_replaced(host, link) else None


def renew(host: Host) -> None:
    """Drop the links to earlier databases, and link the present one."""
    cluster, database = files.load_cluster(host), host.paths.etcd_database
    link = _path(host, cluster)
    is_due = cluster.stage is Stage.FORMED and host.files.exists(database)
    kept = link.name if is_due and not _is_replaced(host, link) else None
    for name in host.files.names(link.parent):
        if name.startswith(PREFIX) and name != kept:
            host.files.remove(link.with_name(name))
    if is_due and not host.files.exists(link):
        with suppress(DiskTrouble):  # Other warnings report that disk.
            host.snapshots.link(database, link)


def _is_replaced(host: Host, link: Path) -> bool:
    database = host.paths.etcd_database
    both_exist = host.files.exists(link) and host.files.exists(database)
    return both_exist and not host.snapshots.is_same_file(link, database)


def _path(host: Host, cluster: Cluster) -> Path:
    return host.paths.etcd_data.with_name(f"{PREFIX}{cluster.formation}-{cluster.attempt}")
