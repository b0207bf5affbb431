"""Finds the updates and restarts that wait on this host. Changes nothing.

    check   prints one line, and exits like a Monitoring Plugin
    json    prints the facts that the playbooks need

Invariant: the need for a restart is read from the running processes, and is never stored. So it
survives an interrupted playbook, and it includes the updates that apt has made by itself.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

CONFIG = Path("/etc/patroni/config.yml")
DEADLINES = Path("/usr/local/lib/keel-postgresql/pg_service.conf")
MANUAL = "docs/postgresql-import.md"
PACKAGE_LISTS = Path("/var/lib/dpkg/info")
PYTHON_PACKAGES = ("patroni", "python3-etcd", "python3-psycopg2", "python3-urllib3")
OTHER_PACKAGES = ("postgresql-common", "libpq5", "pgbackrest", "haproxy")
SHARED_LIMITS = (
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_wal_senders",
    "max_worker_processes",
)
"""A standby cannot run with less of these than its primary has."""
SECONDS = 20
MAX_REPLY = 2**20
SHOWN_NAMES = 3


def replaced_files(pid: int) -> list[str]:
    """Return the programs and libraries that have been replaced since a process loaded them."""
    try:
        maps = Path(f"/proc/{pid}/maps").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return []
    # Shared memory and generated code count as deleted too, but are no files of a package.
    paths = re.findall(r"^\S+ r-xp .*? (/usr/.*) \(deleted\)$", maps, re.MULTILINE)
    return sorted({Path(path).name.partition(".dpkg-")[0] for path in paths})


def replaced_packages(pid: int, packages: Iterable[str], lists: Path = PACKAGE_LISTS) -> list[str]:
    """Return the packages that are newer than a process. Python keeps none of its files open."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return []
    age = time.clock_gettime(time.CLOCK_BOOTTIME) - int(fields[19]) / os.sysconf("SC_CLK_TCK")
    now = time.time()
    files = {name: lists / f"{name}.list" for name in packages}
    # A file from the future was written with a wrong clock, and no restart would be newer.
    return [
        name
        for name, file in files.items()
        if file.exists() and now - age < file.stat().st_mtime <= now
    ]


def lacks_deadlines(pid: int) -> bool:
    """Return whether Patroni was started before its unit had the deadlines for connections."""
    try:
        environment = Path(f"/proc/{pid}/environ").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return DEADLINES.exists() and b"PGSERVICE=" not in environment


def has_updates(policy: str) -> dict[str, bool]:
    """Return whether each installed package in the output of `apt-cache policy` has an update."""
    rows = re.findall(r"^(\S+):\n +Installed: (\S+)\n +Candidate: (\S+)", policy, re.MULTILINE)
    return {name: new not in (old, "(none)") for name, old, new in rows if old != "(none)"}


def lowers_limit(changes: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether one of Patroni's reasons for a restart must reach the primary first."""
    limits = (changes[name] for name in SHARED_LIMITS if name in changes)
    return any(int(limit["new_value"]) < int(limit["old_value"]) for limit in limits)


def summary(facts: Mapping[str, Any]) -> str:
    """Return what waits, or an empty text."""
    waiting = {
        "An update waits for": facts["updates"],
        "A restart waits because of": facts["restart"],
        "A restart of the local port waits because of": facts["port_restart"],
    }
    for text, names in waiting.items():
        if names:
            more = f" and {len(names) - SHOWN_NAMES} more" if len(names) > SHOWN_NAMES else ""
            return f"{text} {', '.join(names[:SHOWN_NAMES])}{more}"
    return ""


def output(*argv: str, user: str | None = None) -> str:
    environment = {"PATH": "/usr/bin", "LC_ALL": "C"}
    return subprocess.check_output(
        argv, text=True, timeout=SECONDS, user=user, group=user, cwd="/", env=environment
    )


def unmaintained(major: int, apt_cache: Sequence[str] = ("apt-cache",)) -> str:
    """Return a warning if apt offers only later major versions, or an empty text.

    `madison` leaves out a package that is only installed, or that apt knows only by its name.
    """
    if output(*apt_cache, "madison", f"postgresql-{major}"):
        return ""
    names = output(*apt_cache, "pkgnames", "postgresql-")
    for later in sorted(map(int, re.findall(r"^postgresql-(\d+)$", names, re.MULTILINE))):
        if later > major and output(*apt_cache, "madison", f"postgresql-{later}"):
            return f"PostgreSQL {major} gets no updates, because apt offers only version {later}"
    return ""


def main_pid(unit: str) -> int:
    return int(output("systemctl", "show", "--value", "--property=MainPID", unit))


def server_pid(data: Path) -> int:
    try:
        return int((data / "postmaster.pid").read_text().partition("\n")[0])
    except (FileNotFoundError, ValueError):
        return 0


def patroni_status(address: str) -> Any:
    try:
        with closing(HTTPConnection(address, timeout=SECONDS)) as connection:
            connection.request("GET", "/patroni")
            return json.loads(connection.getresponse().read(MAX_REPLY))
    except (OSError, HTTPException, ValueError):
        return {}


def pending_settings(status: Mapping[str, Any], programs: Path) -> list[str]:
    """Patroni misses changes in included files, and PostgreSQL those of its command line."""
    names = set(status.get("pending_restart_reason", {}))
    if status.get("state") == "running":
        query = "select name from pg_settings where pending_restart"
        names.update(output(str(programs / "psql"), "-XwAtc", query, user="postgres").split())
    return sorted(names)


def describe() -> dict[str, Any]:
    # Patroni brings this library, and the unit tests run without it.
    import yaml  # type: ignore[import-untyped]

    config = yaml.safe_load(CONFIG.read_text())
    programs = Path(config["postgresql"]["bin_dir"])
    server, client = (f"postgresql{part}-{programs.parent.name}" for part in ("", "-client"))
    extensions = sorted(path.stem for path in PACKAGE_LISTS.glob(f"{server}-*.list"))
    packages = has_updates(
        output(
            "apt-cache", "policy", server, client, *extensions, *PYTHON_PACKAGES, *OTHER_PACKAGES
        )
    )
    status = patroni_status(config["restapi"]["connect_address"])
    patroni = main_pid("patroni.service")
    reasons = [
        *pending_settings(status, programs),
        *replaced_packages(patroni, PYTHON_PACKAGES),
        *replaced_files(server_pid(Path(config["postgresql"]["data_dir"]))),
        *replaced_files(patroni),
        *(["the deadlines for connections"] if lacks_deadlines(patroni) else []),
    ]
    return {
        "name": config["name"],
        "is_primary": status.get("role") == "primary",
        "packages": list(packages),
        "updates": [name for name, has_update in packages.items() if has_update],
        "unmaintained": unmaintained(int(programs.parent.name)),
        "restart": list(dict.fromkeys(reasons)),
        "port_restart": replaced_files(main_pid("postgresql-port.service")),
        "lowers_limit": lowers_limit(status.get("pending_restart_reason", {})),
    }


def report(form: str) -> tuple[int, str]:
    try:
        facts = describe()
    except subprocess.SubprocessError as error:
        return 3, f"{error} Hint: run `apt-get check` and `journalctl -u patroni`"
    if form == "json":
        return 0, json.dumps(facts)
    if waiting := summary(facts):
        command = "ansible-playbook -i inventory.yml keel.cluster.postgresql_update"
        return 1, f"{waiting}. Hint: run `{command}` on your laptop"
    if facts["unmaintained"]:
        return 1, f"{facts['unmaintained']}. Hint: move to a new cluster, as {MANUAL} shows"
    return 0, "No update and no restart waits"


if __name__ == "__main__":
    state, line = report(sys.argv[1])
    sys.stdout.write(f"{line}\n")
    sys.exit(state)
