"""Sets up a database with backups for the scenarios about faults, and aims faults at its work."""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import postgresql
from netns.steps.laptop import Laptop
from netns.steps.postgresql_backup import SftpStore

A, B, C, STORE = names(4)
HOSTS = (A, B, C)
WORK = {
    "rewind": r"^/usr/lib/postgresql/17/bin/pg_rewind .*--source-server",
    "copy": r"/pg_basebackup ",
    "backup": r"pgbackrest .*backup:local",
}
"""The command line of a process that does each kind of work."""


@dataclass(frozen=True, slots=True)
class Database:
    lab: Lab
    report: Report
    store: SftpStore

    def roles(self) -> list[Name]:
        """Wait until all hosts work, and return the primary, and then the standbys."""
        primary = postgresql.wait_for_primary(self.lab, HOSTS)
        return sorted(HOSTS, key=lambda name: name != primary)


def set_up(lab: Lab, report: Report, **variables: object) -> Database:
    """Run the playbooks on a, b and c, with the repository on d."""
    laptop, store = Laptop(lab, report), SftpStore(lab, STORE)
    laptop.prepare(*HOSTS, layers=postgresql.LAYERS)
    hosts = {name: laptop.host(name, public=name not in lab.state().nat) for name in HOSTS}
    spec = {"etcd": {"election_ms": 1500}}
    laptop.write_inventory(hosts, keel_spec=spec, **store.variables(), **variables)
    laptop.play("mesh")
    laptop.play("postgresql")
    postgresql.create_table(lab, A)
    return Database(lab, report, store)


def patroni(lab: Lab, verb: str, *hosts: Name) -> None:
    for name in hosts:
        lab.exec(name, ["systemctl", verb, "patroni"])


@contextmanager
def frozen(lab: Lab, name: Name, program: str) -> Iterator[None]:
    """Let the processes of Patroni's unit with this name hang."""
    stopped = []
    for pid in lab.machine(name).processes_of("patroni.service"):
        with suppress(OSError):  # The process has exited.
            if Path(f"/proc/{pid}/comm").read_text().strip() == program:
                os.kill(pid, signal.SIGSTOP)
                stopped.append(pid)
    try:
        yield
    finally:
        for pid in set(stopped) & set(lab.machine(name).processes_of("patroni.service")):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def does(lab: Lab, name: Name, work: str) -> bool:
    """Return whether the host is in the middle of this work, and has begun to write."""
    for process in Path(f"/proc/{lab.machine(name).leader()}/root/proc").glob("[0-9]*"):
        with suppress(OSError):
            command = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
            if re.search(WORK[work], command):
                written = int(re.findall(r"wchar: (\d+)", (process / "io").read_text())[0])
                if work == "backup" or written > 500_000:  # That counter leaves out sockets.
                    return True
    return False


def wait_for(lab: Lab, name: Name, work: str, seconds: float = PATIENCE_SECONDS) -> None:
    """Wait until the host does this work. Lab.wait() slows down, and would miss short work."""
    deadline = time.monotonic() + seconds
    while not does(lab, name, work):
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {seconds:g} s waiting for a {work} on {name}")
        time.sleep(0.1)


def has_lost_slot(lab: Lab, primary: Name, standby: Name) -> bool:
    """Read the journal, because a lost slot is soon replaced."""
    return f'obsolete replication slot "{standby}"' in lab.journal(primary, "-u", "patroni")


def repairs(lab: Lab, name: Name) -> str:
    """Return the log of this host's repairs."""
    return lab.journal(name, "-u", "postgresql-repair", "-o", "cat")


def copies(lab: Lab, name: Name) -> int:
    return repairs(lab, name).count("Copying the database")
