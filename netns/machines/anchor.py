"""The anchor is the process that holds a lab's mount and PID namespaces, and reaps its children.

The anchor is PID 1 of its PID namespace, so killing it kills every process of the lab. The kernel
then frees the mounts, the network namespaces (named in a private /run) and the appliances' disks (a
tmpfs). Only the control groups remain, because they belong to the whole machine.
`sweep_control_groups` removes them.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
from pathlib import Path

CLONE_NEWNS = 0x00020000
CLONE_NEWPID = 0x20000000
DISKS = Path("/run/lab")  # In the lab's mount namespace, with one directory per appliance.
CONTROL_GROUPS = Path("/sys/fs/cgroup")

# $1 is the state directory, which stays visible under the new /run. $2 is the lab's control group.
# systemd-nspawn rejects a /run on disk, and systemd 257 rejects cgroup v1.
SETUP = """
set -eu
mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs -o mode=755 tmpfs /mnt
mkdir -p "/mnt/${1#/run/}" /mnt/lab
mount --bind "$1" "/mnt/${1#/run/}"
mount --no-mtab --move /mnt /run
mount -t cgroup2 cgroup2 /mnt
umount --recursive /sys/fs/cgroup
mount --no-mtab --move /mnt /sys/fs/cgroup
mkdir -p "/sys/fs/cgroup/$2"
"""

# Removes the deepest groups first. It retries, because killed processes take a moment to exit.
SWEEP = """
set -eu
mount -t cgroup2 cgroup2 /mnt
[ -d "/mnt/$1" ] || exit 0
echo 1 > "/mnt/$1/cgroup.kill"
tries=0
while [ -d "/mnt/$1" ] && [ $tries -lt 100 ]; do
    find "/mnt/$1" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    tries=$((tries + 1))
done
[ ! -d "/mnt/$1" ]
"""


def start(state: Path, group: str) -> int:
    """Start an anchor and return its PID once its namespaces are ready."""
    argv = [sys.executable, "-m", "netns.machines.anchor", str(state), group]
    with (state / "anchor.log").open("wb") as log:
        done = subprocess.run(
            argv,
            cwd=Path(__file__).parents[2],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            check=False,
        )
    if done.returncode != 0 or not done.stdout:
        raise OSError(
            f"cannot create the lab's namespaces: {(state / 'anchor.log').read_text().strip()}"
        )
    return int(done.stdout)


def disks(pid: int) -> Path:
    """Return the path on this machine of a lab's directory DISKS."""
    return Path(f"/proc/{pid}/root{DISKS}")


def cpu_seconds(pid: int, group: str) -> float:
    """Return the CPU seconds of a control group, including those of removed groups below it."""
    stat = Path(f"/proc/{pid}/root{CONTROL_GROUPS}/{group}/cpu.stat").read_text()
    return int(stat.split()[1]) / 1e6


def sweep_control_groups(group: str) -> None:
    """Kill the remaining processes in a lab's control groups, and remove the groups."""
    subprocess.run(
        ["unshare", "--mount", "--propagation", "private", "sh", "-c", SWEEP, "sweep", group],
        check=True,
    )


def main(state: str, group: str) -> None:
    """Create the namespaces, start the anchor in them, and print its PID."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNS | CLONE_NEWPID) != 0:
        raise OSError(ctypes.get_errno(), "unshare")
    ready, notify = os.pipe()
    child = os.fork()
    if child:
        os.close(notify)
        if os.read(ready, 1) != b"+":
            raise SystemExit(1)
        sys.stdout.write(f"{child}\n")
        return
    os.close(ready)  # If the parent is killed, nobody learns this PID, so the write must fail.
    os.setsid()
    subprocess.run(["sh", "-c", SETUP, "anchor", state, group], check=True)
    os.write(notify, b"+")
    null = os.open("/dev/null", os.O_RDWR)
    for descriptor in (0, 1, 2):
        os.dup2(null, descriptor)
    os.closerange(3, 64)
    os.chdir("/")
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel reaps the children.
    while True:
        signal.pause()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
