"""Finds the updates and restarts that wait on this host. Changes nothing.

    check   prints one line, and exits like a Monitoring Plugin
    json    prints the facts that the playbooks need

Invariant: the need for a restart is read from the running processes, and is never stored. So it
survives an interrupted playbook, and it includes the updates that apt has made by itself.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from keel_postgresql import patroni, plugin, sql
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.plugin import UNKNOWN, WARNING, Problem

MANUAL = "docs/postgresql-import.md"
PACKAGE_LISTS = "/var/lib/dpkg/info"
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
SHOWN_NAMES = 3


def about_process(host: Host, pid: int, name: str) -> str:
    """Return a file of /proc, or an empty text if the process does not run."""
    try:
        return host.layout.path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def replaced_files(host: Host, pid: int) -> list[str]:
    """Return the programs and libraries that have been replaced since a process loaded them."""
    maps = about_process(host, pid, "maps")
    # Shared memory and generated code count as deleted too, but are no files of a package.
    paths = re.findall(r"^\S+ r-xp .*? (/usr/.*) \(deleted\)$", maps, re.MULTILINE)
    return sorted({Path(path).name.partition(".dpkg-")[0] for path in paths})


def replaced_packages(host: Host, pid: int, packages: Iterable[str]) -> list[str]:
    """Return the packages that are newer than Patroni. Python keeps none of its files open."""
    ages = [one.seconds for one in host.processes("patroni.service") if one.pid == pid]
    if not ages:
        return []
    now = host.time()
    files = {name: host.layout.path(PACKAGE_LISTS) / f"{name}.list" for name in packages}
    # A file from the future was written with a wrong clock, and no restart would be newer.
    return [
        name
        for name, file in files.items()
        if file.exists() and now - ages[0] < file.stat().st_mtime <= now
    ]


def lacks_deadlines(host: Host, pid: int) -> bool:
    """Return whether Patroni was started before its unit had the deadlines for connections."""
    environment = about_process(host, pid, "environ")
    has_deadlines = (host.layout.library / "pg_service.conf").exists()
    return has_deadlines and bool(environment) and "PGSERVICE=" not in environment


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


def output(host: Host, *argv: str) -> str:
    done = host.run(*argv, seconds=SECONDS, as_root=True)
    if done.status != 0:
        raise Failure(f"`{' '.join(argv[:2])}` has failed with the status {done.status}.")
    return done.output


def unmaintained(host: Host, major: int) -> str:
    """Return a warning if apt offers only later major versions, or an empty text.

    `madison` leaves out a package that is only installed, or that apt knows only by its name.
    """
    if output(host, "apt-cache", "madison", f"postgresql-{major}"):
        return ""
    names = output(host, "apt-cache", "pkgnames", "postgresql-")
    for later in sorted(map(int, re.findall(r"^postgresql-(\d+)$", names, re.MULTILINE))):
        if later > major and output(host, "apt-cache", "madison", f"postgresql-{later}"):
            return f"PostgreSQL {major} gets no updates, because apt offers only version {later}"
    return ""


def main_pid(host: Host, unit: str) -> int:
    return int(output(host, "systemctl", "show", "--value", "--property=MainPID", unit))


def server_pid(host: Host) -> int:
    try:
        return int((host.layout.data / "postmaster.pid").read_text().partition("\n")[0])
    except (FileNotFoundError, ValueError):
        return 0


def pending_settings(host: Host, status: Mapping[str, Any]) -> list[str]:
    """Patroni 4.0.7 misses changes in included files, and PostgreSQL those of its command line."""
    names = set(status.get("pending_restart_reason", {}))
    if status.get("state") == "running":
        host.become_postgres()
        with sql.connect_here(host) as session:
            rows = session.query("select name from pg_settings where pending_restart")
        names.update(name for (name,) in rows)
    return sorted(names)


def describe(host: Host) -> dict[str, Any]:
    config, version = patroni.read_config(host), host.layout.version
    server, client = f"postgresql-{version}", f"postgresql-client-{version}"
    lists = host.layout.path(PACKAGE_LISTS)
    extensions = sorted(path.stem for path in lists.glob(f"{server}-*.list"))
    names = (server, client, *extensions, *PYTHON_PACKAGES, *OTHER_PACKAGES)
    packages = has_updates(output(host, "apt-cache", "policy", *names))
    status = patroni.document(host, config.api, "/patroni", seconds=SECONDS)
    pid = main_pid(host, "patroni.service")
    replaced = [
        *replaced_packages(host, pid, PYTHON_PACKAGES),
        *replaced_files(host, server_pid(host)),
        *replaced_files(host, pid),
        *(["the deadlines for connections"] if lacks_deadlines(host, pid) else []),
    ]
    facts = {
        "name": config.name,
        "is_primary": status.get("role") == "primary",
        "packages": list(packages),
        "updates": [name for name, has_update in packages.items() if has_update],
        "unmaintained": unmaintained(host, int(version)),
        "port_restart": replaced_files(host, main_pid(host, "postgresql-port.service")),
        "lowers_limit": lowers_limit(status.get("pending_restart_reason", {})),
    }
    # This step gives up root's rights, so it is the last.
    return facts | {"restart": list(dict.fromkeys([*pending_settings(host, status), *replaced]))}


def judge(host: Host, form: str) -> str:
    """Raises Problem."""
    try:
        facts = describe(host)
    except (Failure, SqlError) as error:
        hint = "run `apt-get check` and `journalctl -u patroni`"
        raise Problem(UNKNOWN, str(error).removesuffix("."), hint) from None
    if form == "json":
        return json.dumps(facts)
    if waiting := summary(facts):
        command = "ansible-playbook -i inventory.yml keel.cluster.postgresql_update"
        raise Problem(WARNING, waiting, f"run `{command}` on your laptop")
    if facts["unmaintained"]:
        raise Problem(WARNING, facts["unmaintained"], f"move to a new cluster, as {MANUAL} shows")
    return "No update and no restart waits"


def main(host: Host, arguments: Sequence[str]) -> int:
    return plugin.report(host, lambda: judge(host, arguments[0]))
