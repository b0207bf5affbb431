"""Collects this node's snapshots and their copies, which the status does not contain. Read-only."""

from collections.abc import Mapping

from msgspec import Struct

from keel.mesh.etcd.backup import copies, snapshots
from keel.mesh.etcd.backup.copies import Copied
from keel.mesh.etcd.backup.retention import Snapshot
from keel.mesh.node import spec_file
from keel.ports import Host
from keel.results.errors import KeelError


class Backups(Struct, frozen=True, kw_only=True):
    snapshots: tuple[Snapshot, ...] = ()  # The newest is first.
    copies: Mapping[str, Copied | None] = {}  # The last attempt at each destination.
    problem: str = ""  # Why the other fields could not be read.


def collect(host: Host) -> Backups:
    """A damaged file must not hide the rest of the page, so an error becomes `problem`."""
    try:
        attempts = copies.last_attempts(host, spec_file.load(host).backup)
        return Backups(snapshots=snapshots.stored(host), copies=attempts)
    except KeelError as error:
        return Backups(problem=error.summary())
