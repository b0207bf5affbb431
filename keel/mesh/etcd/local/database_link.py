"""Keeps etcd's database from before a start, in case the leader sends another database.

etcd replaces its database by a rename. So a hard link keeps the old file, and neither delays the
start nor takes space until then. The tend removes the link after a comparison with the other
voters (keel.mesh.etcd.cluster.divergence).

Invariants:
* The link's name has the formation and the attempt. So abandoned data is never compared.
* A link that still awaits its comparison is not renewed.
* A failure never prevents the start.
"""

from contextlib import suppress
from pathlib import Path

from keel.errors import DiskTrouble
from keel.mesh.etcdstate import Stage, files
from keel.ports import Host

PREFIX = "before-start."


def create(host: Host) -> None:
    """Called by the start guard, and in place of a snapshot that has failed."""
    with suppress(DiskTrouble):
        is_due = files.load_cluster(host).stage is Stage.FORMED and not replaced(host)
        if is_due and host.files.exists(host.paths.etcd_database):
            remove(host)
            host.snapshots.link(host.paths.etcd_database, _path(host))


def replaced(host: Host) -> Path | None:
    """Return the link if etcd has replaced the database since."""
    link, database = _path(host), host.paths.etcd_database
    if not (host.files.exists(link) and host.files.exists(database)):
        return None
    return None if host.snapshots.is_same_file(link, database) else link


def remove(host: Host) -> None:
    directory = host.paths.etcd_data.parent
    for name in host.files.names(directory):
        if name.startswith(PREFIX):
            host.files.remove(directory / name)


def _path(host: Host) -> Path:
    cluster = files.load_cluster(host)
    return host.paths.etcd_data.with_name(f"{PREFIX}{cluster.formation}-{cluster.attempt}")
