"""Finds out whether the disks with keel's state and with etcd's data can be used. Read-only.

Invariants:
* A link to a disk that is not mounted never counts as a new node or as lost data, because the
  remedies for those states would replace what is still on that disk.
* (K1) No test writes. A write would block on a hanging disk, and fail in a monitor's sandbox.
"""

from pathlib import Path

from keel.ports import Host
from keel.results.errors import DiskTrouble, KeelError, Refused


def directories(host: Host) -> tuple[Path, Path]:
    return host.paths.mesh.parent, host.paths.etcd_data.parent


def fault(host: Host, directory: Path) -> KeelError | None:
    """Return why the directory accepts no write, apart from a lack of free bytes (K1)."""
    try:
        # A disk that is not mounted must not look like lost data.
        host.files.require_mounted(directory)
        if host.files.exists(directory):
            host.machine.check_file_system(directory)
    except (DiskTrouble, Refused) as error:
        return error
    return None


def require_usable(host: Host) -> None:
    """Raise the first fault."""
    for directory in directories(host):
        if error := fault(host, directory):
            raise error
