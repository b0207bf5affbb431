"""Mounts an empty FUSE file system on which every sync takes 0.3 s, and serves it until unmounted.

The argument is the mount point. The file system supports only unnamed files, and stores nothing.
"""

import contextlib
import ctypes
import errno
import os
import stat
import struct
import sys
import time

LOOKUP = 1
FORGET = 2
GETATTR = 3
WRITE = 16
STATFS = 17
FSYNC = 20
INIT = 26
BATCH_FORGET = 42
TMPFILE = 51
HEADER_BYTES = 40
ROOT = 1


def attributes(node: int) -> bytes:
    mode = (stat.S_IFDIR if node == ROOT else stat.S_IFREG) | 0o700
    return struct.pack("6Q10I", node, *[0] * 8, mode, 1, 0, 0, 0, 4096, 0)


def answer(operation: int, node: int, body: bytes) -> tuple[int, bytes]:
    """Return the error number and the reply, as <linux/fuse.h> defines them."""
    if operation == FSYNC:
        time.sleep(0.3)
    replies = {
        INIT: struct.pack("4I2HI", 7, 37, 0, 0, 0, 0, 4096).ljust(64, b"\0"),
        GETATTR: bytes(16) + attributes(node),
        STATFS: struct.pack("5Q3I", *[1 << 22] * 5, 4096, 255, 4096).ljust(80, b"\0"),
        TMPFILE: struct.pack("Q", ROOT + 1) + bytes(32) + attributes(ROOT + 1) + bytes(16),
        WRITE: body[16:20] + bytes(4),
        FSYNC: b"",
    }
    if operation in replies:
        return 0, replies[operation]
    return errno.ENOENT if operation == LOOKUP else errno.ENOSYS, b""


def main(directory: str) -> None:
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
    if ctypes.CDLL(None).mount(b"slow", directory.encode(), b"fuse", 0, options):
        sys.exit("cannot mount the file system")
    print("mounted", flush=True)
    with contextlib.suppress(OSError):  # The read fails after the unmount.
        while request := os.read(device, 1 << 20):
            _, operation, unique, node = struct.unpack_from("IIQQ", request)
            if operation not in (FORGET, BATCH_FORGET):
                error, reply = answer(operation, node, request[HEADER_BYTES:])
                os.write(device, struct.pack("IiQ", 16 + len(reply), -error, unique) + reply)


if __name__ == "__main__":
    main(sys.argv[1])
