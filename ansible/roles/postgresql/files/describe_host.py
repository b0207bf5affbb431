"""Prints what the role must know about this host, as JSON. Changes nothing.

Argument: the local port's configuration file.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

MB = 1024**2
HOME = Path("/var/lib/postgresql")
UFW = Path("/etc/ufw/ufw.conf")


def output(*argv: str) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True, timeout=60).stdout


def memory() -> int:
    """Return the machine's memory, or the limit of the container that this host is."""
    total = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    with contextlib.suppress(FileNotFoundError, ValueError):
        return min(total, int(Path("/sys/fs/cgroup/memory.max").read_text()))
    return total


def other_listeners() -> dict[str, str]:
    """Return the program that listens on each TCP port, except those of the database."""
    programs = {}
    for port, name, pid in re.findall(r':(\d+) .*?\("(.*?)",pid=(\d+)', output("ss", "-Hltnp")):
        with contextlib.suppress(FileNotFoundError):
            unit = Path(f"/proc/{pid}/cgroup").read_text()
            # Patroni uses only the mesh's address, so the local port may be 5432 too.
            if not re.search(r"/(postgresql-port|patroni)\.service", unit):
                programs[port] = name
    return programs


def configured_port(configuration: Path) -> int | None:
    """Return the local port that an earlier run has set up."""
    text = configuration.read_text() if configuration.exists() else ""
    found = re.search(r"bind 127\.0\.0\.1:(\d+)", text)
    return int(found[1]) if found else None


def main() -> None:
    # The version is not yet known. Any of these directories may be a mount point.
    places = [*sorted(HOME.glob("[0-9]*")), *sorted(HOME.glob("[0-9]*/keel"))]
    data = places[-1] if places else HOME
    existing = next(path for path in (data, *data.parents) if path.exists())
    host = {
        "memory_mb": memory() // MB,
        "disk_mb": shutil.disk_usage(existing).total // MB,
        "has_data": any(HOME.glob("*/keel/global/pg_control")),
        "has_ufw": UFW.exists() and "ENABLED=yes" in UFW.read_text().splitlines(),
        "other_listeners": other_listeners(),
        "configured_port": configured_port(Path(sys.argv[1])),
        "routes": json.loads(output("ip", "-json", "-4", "route", "show", "table", "all")),
    }
    json.dump(host, sys.stdout)


if __name__ == "__main__":
    main()
