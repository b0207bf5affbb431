"""Asks the kernel about a directory's file system, without writing to it."""

import errno
import os
import re
from pathlib import Path

from keel.results.errors import DiskTrouble, Refused
from keel.system.files import disk_errors

MIN_INODES = 8  # A renewal of the certificates creates several files.
MIN_BYTES = 1 << 20  # XFS makes inodes from free space, so a full disk lacks both.
FAULTS = {"ro": errno.EROFS, "emergency_ro": errno.EROFS, "shutdown": errno.EIO}
"""The options that the kernel shows for a file system that accepts no write."""


def free_bytes(directory: Path) -> int:
    with disk_errors(directory):
        info = os.statvfs(directory)
    return info.f_bavail * info.f_frsize


def check(directory: Path) -> None:
    """Raise an error if the file system is read-only, has failed, or has run out of inodes."""
    with disk_errors(directory):
        info = os.statvfs(directory)
        mounts = os.fsdecode(Path("/proc/self/mountinfo").read_bytes())
    for option in options_of(Path(os.path.realpath(directory)), mounts):
        if option in FAULTS:
            raise DiskTrouble(directory, FAULTS[option], directory=directory)
    has_inode_limit = info.f_files > 0  # Btrfs has none.
    if has_inode_limit and info.f_favail < MIN_INODES and free_bytes(directory) >= MIN_BYTES:
        raise Refused(
            "disk-no-inodes",
            f"the file system of {directory} has run out of inodes",
            f"run `df -i {directory}` to find the file system, and delete unneeded files of other"
            " programs on it",
        )


def options_of(path: Path, mountinfo: str) -> list[str]:
    """Return the options of the file system itself. A sandbox changes only those of a mount."""
    options = {}
    for line in filter(None, mountinfo.split("\n")):
        fields = line.split(" ")
        mount_point = re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), fields[4])
        options[mount_point] = fields[-1].split(",")
    return next((options[one] for one in map(str, (path, *path.parents)) if one in options), [])
