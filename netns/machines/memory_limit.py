"""A limit on the memory of a whole appliance, which the kernel enforces.

Debian has the memory controller in cgroup v2, where the appliance's own group gets the limit. If
the controller is in cgroup v1, the appliance gets a second group there. That group is below the
group of this process, so that this machine's limits still apply.

Invariant: only control groups that the lab has created are changed.
"""

from __future__ import annotations

import os
from pathlib import Path

V1 = Path("/sys/fs/cgroup/memory")
MEMINFO_MOUNT = "/etc/meminfo /proc/meminfo none bind\n"


def is_v1() -> bool:
    return (V1 / "memory.limit_in_bytes").exists()


def is_available(group: Path) -> bool:
    """Return whether the appliance with this group in cgroup v2 can get a limit."""
    return is_v1() or "memory" in (group.parent / "cgroup.controllers").read_text().split()


def create(group: Path, megabytes: int) -> list[str]:
    """Limit the appliance with this group. Return the prefix for the command that boots it."""
    limited = _limited(group)
    limited.mkdir(parents=True, exist_ok=True)
    if is_v1():
        (limited / "memory.limit_in_bytes").write_text(f"{megabytes}M")
        (limited / "memory.swappiness").write_text("0")
        return ["sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', str(limited)]
    (limited.parent / "cgroup.subtree_control").write_text("+memory")
    (limited / "memory.max").write_text(f"{megabytes}M")
    if (limited / "memory.swap.max").exists():
        (limited / "memory.swap.max").write_text("0")
    return []


def show_in_meminfo(root: Path, megabytes: int) -> None:
    """Let the appliance's /proc/meminfo show the limit. Its values do not follow the use."""
    fields = ("MemTotal", "MemFree", "MemAvailable")
    (root / "etc/meminfo").write_text("".join(f"{one}: {megabytes << 10} kB\n" for one in fields))
    fstab = root / "etc/fstab"
    fstab.write_text(fstab.read_text().replace(MEMINFO_MOUNT, "") + MEMINFO_MOUNT)


def kills(group: Path) -> int:
    """Return how many processes of the appliance the kernel has killed for lack of memory."""
    events = _limited(group) / ("memory.oom_control" if is_v1() else "memory.events")
    return int(dict(line.split() for line in events.read_text().splitlines())["oom_kill"])


def sweep(group: str) -> None:
    """Remove the empty groups of a lab or of an appliance from cgroup v1."""
    for directory, _, _ in os.walk(V1, topdown=False):
        if f"/{group}/" in f"{directory}/":
            Path(directory).rmdir()


def _limited(group: Path) -> Path:
    if not is_v1():
        return group
    own = Path("/proc/self/cgroup").read_text().partition(":memory:/")[2].partition("\n")[0]
    return V1 / own / group.parent.name / group.name
