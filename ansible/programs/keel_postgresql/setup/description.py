"""Prints what the role must know about this host, as JSON. Changes nothing.

Argument: the local port's configuration file.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Sequence
from pathlib import Path

from keel_postgresql.host import MB, Failure, Host
from keel_postgresql.units import unit_of

OWN_UNITS = ("postgresql-port.service", "patroni.service")


def output(host: Host, *argv: str) -> str:
    done = host.run(*argv, as_root=True)
    if done.status != 0:
        raise Failure(f"`{' '.join(argv)}` has failed: {done.errors.strip()}")
    return done.output


def memory(host: Host) -> int:
    """Return the machine's memory, or the limit of the container that this host is."""
    total = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    with contextlib.suppress(FileNotFoundError, ValueError):
        return min(total, int(host.layout.path("/sys/fs/cgroup/memory.max").read_text()))
    return total


def disk_size(host: Host) -> int:
    # The version is not yet known. Any of these directories may be a mount point.
    home = host.layout.home
    places = [*sorted(home.glob("[0-9]*")), *sorted(home.glob("[0-9]*/keel"))]
    data = places[-1] if places else home
    return host.disk(next(path for path in (data, *data.parents) if path.exists())).total


def other_listeners(host: Host) -> dict[str, str]:
    """Return the program that listens on each TCP port, except those of the database."""
    programs = {}
    sockets = output(host, "ss", "-Hltnp")
    # A program chooses its own name, which may look like a pid. Only the last pid is real.
    for port, name, pid in re.findall(r':(\d+) .*?\("(.*?)".*,pid=(\d+)', sockets):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            # Patroni uses only the mesh's address, so the local port may be 5432 too.
            if unit_of(host.layout.path(f"/proc/{pid}")) not in OWN_UNITS:
                programs[port] = name
    return programs


def configured_port(configuration: Path) -> int | None:
    """Return the local port that an earlier run has set up."""
    text = configuration.read_text() if configuration.exists() else ""
    found = re.search(r"bind 127\.0\.0\.1:(\d+)", text)
    return int(found[1]) if found else None


def forces_syn_cookies(host: Host) -> bool:
    """A kernel may lack the setting."""
    setting = host.layout.path("/proc/sys/net/ipv4/tcp_syncookies")
    return setting.exists() and setting.read_text().strip() == "2"


def main(host: Host, arguments: Sequence[str]) -> int:
    ufw = host.layout.path("/etc/ufw/ufw.conf")
    description = {
        "memory_mb": memory(host) // MB,
        "disk_mb": disk_size(host) // MB,
        "has_data": any(host.layout.home.glob("*/keel/global/pg_control")),
        "has_old_data": any(host.layout.home.glob("*/keel.old/*/data")),
        "has_ufw": ufw.exists() and "ENABLED=yes" in ufw.read_text().splitlines(),
        "forces_syn_cookies": forces_syn_cookies(host),
        "other_listeners": other_listeners(host),
        "configured_port": configured_port(host.layout.path(arguments[0])),
        "routes": json.loads(output(host, "ip", "-json", "-4", "route", "show", "table", "all")),
    }
    host.say(json.dumps(description))
    return 0
