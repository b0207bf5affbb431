"""Whether the data's file system lets this host's server work."""

from __future__ import annotations

from keel_postgresql.host import MB, Disk, Host

FULL_BYTES = 16 * MB
SPARE_BYTES = 64 * MB
"""A host takes over only with much more room than the host that hands over."""


def data_disk(host: Host) -> Disk:
    """The data directory is missing between two attempts to copy the database."""
    data = host.layout.data
    return host.disk(next(path for path in (data, *data.parents) if path.exists()))


def usable_bytes(host: Host) -> int:
    disk = data_disk(host)
    return disk.free if disk.has_inodes and not disk.is_read_only else 0


def is_full(host: Host) -> bool:
    return usable_bytes(host) < FULL_BYTES


def can_take_over(host: Host) -> bool:
    return usable_bytes(host) >= SPARE_BYTES
