"""Which unit of the system a process belongs to."""

from __future__ import annotations

from pathlib import Path


def unit_of(process: Path) -> str:
    """Return the unit of a directory in /proc, or an empty text. Raises OSError.

    Only the outermost unit counts, because any user can name the control groups below `user@`.
    """
    groups = (process / "cgroup").read_bytes().rpartition(b"\n0::")[2]
    names = groups.decode(errors="replace").strip().split("/")
    return next((name for name in names if name.endswith((".service", ".scope"))), "")
