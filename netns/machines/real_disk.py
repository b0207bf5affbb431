"""An appliance's disk as a real file system, which can hang and can lose unsynced data.

The file system is in a sparse image in the lab's tmpfs, and is mounted through a loop device.

Invariants:
* The ioctls would stop any file system, also this machine's own. They are sent only through a
  descriptor whose device is a loop device with the appliance's image.
* (D1) A process that waits for a frozen file system survives SIGKILL, and the kernel never releases
  such a file system. So a power cut and the end of a lab thaw it, even if the anchor has died.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from netns.machines import anchor
from netns.machines.process import SHORT_PATIENCE_SECONDS

FileSystem = Literal["ext4", "xfs"]

FIFREEZE = 0xC0045877
FITHAW = 0xC0045878
FS_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2
LOOP_MAJOR = 7
LOOP_GET_STATUS64 = 0x4C05
LOOP_INFO = struct.Struct("QQ216x")  # It begins with the device and the inode of the backing file.

# $1 directory, $2 image, $3 file system, $4 megabytes. The console's log stays in the tmpfs.
CREATE = """
truncate --size "$4M" "$2"
"mkfs.$3" -q "$2"
mv "$1" "$1.old"
mkdir "$1"
mount -o loop "$2" "$1"
cp -a "$1.old/upper" "$1"
mv "$1.old/console" "$1.console"
ln -s "../${1##*/}.console" "$1/console"
rm -r "$1.old"
sync --file-system "$1"
"""

# $1 directory, $2 image. Appliances that booted later have copies of the mount, which only the
# removal of the mount point detaches. Until then, `mount` would reuse the stopped file system.
MOUNT_AGAIN = """
umount --lazy "$1"
rmdir "$1"
while [ -n "$(losetup --associated "$2")" ]; do sleep 0.05; done
mkdir "$1"
mount -o loop "$2" "$1"
"""

# $1 the lab's control group. fsfreeze fails if the file system is not frozen.
THAW_ALL = """
losetup --list --noheadings --output NAME,BACK-FILE | while read -r device image _; do
    case $image in */"$1".*.img)
        mount "$device" /mnt || continue
        fsfreeze --unfreeze /mnt 2>/dev/null
        umount /mnt
    esac
done
"""


class NotOnImage(Exception):
    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"{directory} is not on a disk image of the lab\nhint: call `use_real_disk` first"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class RealDisk:
    """The real disk of the appliance `name`. `lab_group` makes the image's name unique."""

    name: str
    lab_group: str
    anchor_pid: int
    run_in_lab: Callable[..., None]

    @property
    def image(self) -> Path:
        return anchor.disks(self.anchor_pid) / f"{self.lab_group}.{self.name}.img"

    def exists(self) -> bool:
        return self.image.exists()

    def create(self, file_system: FileSystem, megabytes: int) -> None:
        """Move the appliance's files to a new file system. The overlay must not be mounted."""
        self._run(CREATE, file_system, str(megabytes))

    def allocate(self) -> None:
        """Fill the image's holes, so that its pages count as the memory of this process."""
        with self.image.open("r+b") as file:
            os.posix_fallocate(file.fileno(), 0, self.image.stat().st_size)

    def freeze(self) -> None:
        self._send(FIFREEZE)

    def thaw(self) -> None:
        try:
            self._send(FITHAW)
        except OSError as error:
            if error.errno != errno.EINVAL:  # The file system is not frozen.
                raise

    def lose_unsynced_data(self) -> None:
        """Stop the file system without another write, and mount it again without the overlay."""
        self._send(FS_IOC_SHUTDOWN, NO_LOG_FLUSH)
        self._run(MOUNT_AGAIN)

    def _send(self, request: int, flags: int = 0) -> None:
        directory = self.image.with_name(self.name)
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # The ioctls would also stop this machine's own file system.
            if not is_on_image(descriptor, self.image):
                raise NotOnImage(directory)
            fcntl.ioctl(descriptor, request, struct.pack("I", flags))
        finally:
            os.close(descriptor)

    def _run(self, script: str, *arguments: str) -> None:
        paths = [str(anchor.DISKS / name) for name in (self.name, self.image.name)]
        limit = ["timeout", str(SHORT_PATIENCE_SECONDS)]
        self.run_in_lab(*limit, "sh", "-euc", script, "disk", *paths, *arguments)


def is_on_image(descriptor: int, image: Path) -> bool:
    """Return whether an open file is on a loop device whose backing file is `image`."""
    device = os.fstat(descriptor).st_dev
    if os.major(device) != LOOP_MAJOR or not image.exists():
        return False
    name = Path(f"/sys/dev/block/{LOOP_MAJOR}:{os.minor(device)}").resolve().name
    with Path("/dev", name).open("rb") as loop:
        backing = LOOP_INFO.unpack(fcntl.ioctl(loop, LOOP_GET_STATUS64, bytes(LOOP_INFO.size)))
    wanted = image.stat()
    return backing == (wanted.st_dev, wanted.st_ino)


def thaw_all(lab_group: str) -> None:
    """Thaw all real disks of a lab, without the help of its anchor (D1)."""
    private = ["unshare", "--mount", "--propagation", "private"]
    subprocess.run([*private, "sh", "-c", THAW_ALL, "thaw", lab_group], check=True)
