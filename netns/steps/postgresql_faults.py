"""Sets up a database with backups for the scenarios about faults, and aims faults at its work."""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, postgresql
from netns.steps.laptop import Laptop, Variables
from netns.steps.postgresql import AS_POSTGRES, LOCAL_PORT
from netns.steps.postgresql_backup import SftpStore

A, B, C, STORE = names(4)
HOSTS = (A, B, C)
FAMILY = Family.IPV4
NAT = {C: Nat.MASQUERADE}
"""Scenarios share a saved database only if their networks are equal."""
WORK = {
    "rewind": r"^/usr/lib/postgresql/17/bin/pg_rewind .*--source-server",
    "copy": r"/pg_basebackup ",
    "backup": r"pgbackrest .*backup:local",
}
"""The command line of a process that does each kind of work."""
REBOOT_SECONDS = 15
"""Within this time, Patroni stops counting on a standby that has shut down."""
HANDOVER_SECONDS = 120
"""A full primary with two healthy standbys may pause commits for this long."""
SLOW_RATE = 200_000
"""In bytes per second."""
DISK = "/var/lib/postgresql"
CONSENT = ["/usr/local/lib/keel-postgresql/failover", "consent"]
DOUBT = "/run/postgresql/keel.doubt"
FILLER = f"{DISK}/filler"
# $0 is the number of megabytes to leave.
FILL = f"""
bytes=$(($(df -B1 --output=avail {DISK} | tail -n 1) - $0 * 1048576))
[ $bytes -le 0 ] || fallocate --length $bytes "$(mktemp {FILLER}.XXXXXX)"
"""
BULK = """
create table if not exists bulk (note text);
truncate bulk;
insert into bulk select repeat('x', 1000) from generate_series(1, {megabytes} * 1000);
"""


@dataclass(frozen=True, slots=True)
class Database:
    lab: Lab
    report: Report
    store: SftpStore

    def roles(self) -> list[Name]:
        """Wait until all hosts work, and return the primary, and then the standbys."""
        primary = postgresql.wait_for_primary(self.lab, HOSTS)
        wait_for_end_of_doubt(self.lab, HOSTS)
        return sorted(HOSTS, key=lambda name: name != primary)


def wait_for_end_of_doubt(lab: Lab, names: Sequence[Name]) -> None:
    """A failover soon after a boot would wait for the dead host, and then pass over that host."""
    argv = ["sh", "-c", f"[ ! -e {DOUBT} ] || systemctl start postgresql-repair; [ ! -e {DOUBT} ]"]
    lab.wait(
        lambda: not [name for name in names if lab.exec(name, argv, check=False).returncode],
        PATIENCE_SECONDS,
        "each host to compare its log with the primary's",
    )


def set_up(lab: Lab, report: Report, **variables: Any) -> Database:
    """Return a working database on a, b and c, with the repository on d.

    A scenario with `SAVED = install` has that database already, and runs the playbook
    `postgresql` again only if it has variables of its own.
    """
    database = Database(lab, report, SftpStore(lab, STORE))
    if lab.exec(A, ["test", "-e", postgresql.CONFIG], check=False).returncode != 0:
        install(lab, report, **variables)
    elif variables:
        database.roles()
        laptop = Laptop(lab, report)
        write_inventory(laptop, database.store, variables)
        laptop.play("postgresql")
    database.roles()
    return database


def install(lab: Lab, report: Report, **variables: Any) -> None:
    """Run the playbooks on new appliances."""
    laptop = Laptop(lab, report)
    laptop.prepare(*HOSTS, layers=postgresql.LAYERS)
    write_inventory(laptop, SftpStore(lab, STORE), variables)
    laptop.play("mesh")
    laptop.play("postgresql")
    postgresql.create_table(lab, A)


def write_inventory(laptop: Laptop, store: SftpStore, variables: Variables) -> None:
    behind_nat = laptop.lab.state().nat
    hosts = {name: laptop.host(name, public=name not in behind_nat) for name in HOSTS}
    variables = {**store.variables(), **variables}
    laptop.write_inventory(hosts, keel_spec={"etcd": {"election_ms": 1500}}, **variables)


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


@contextmanager
def lagging(lab: Lab, *standbys: Name) -> Iterator[None]:
    """Let no log reach these hosts. The primary counts on them for another minute."""
    chain = "type filter hook input priority 0; tcp sport 5432 drop;"
    for name in standbys:
        lab.exec(name, ["nft", f"table inet lag {{ chain rules {{ {chain} }}; }}"])
    yield
    for name in standbys:
        lab.exec(name, ["nft", "delete table inet lag"])


def wait_for_sync_key(lab: Lab, name: Name, standbys: str) -> None:
    text = f'"sync_standby":{standbys}'
    lab.wait(
        lambda: text in (etcdcluster.get(lab, name, "/service/keel/sync") or ""),
        PATIENCE_SECONDS,
        text,
    )


def wait_for_line(lab: Lab, name: Name, text: str) -> None:
    """Wait until Patroni's journal of this boot has the text."""
    lab.wait(lambda: text in lab.journal(name, "-b", "-upatroni"), PATIENCE_SECONDS, repr(text))


def acknowledges(lab: Lab, primary: Name) -> bool:
    # A commit that is canceled would count as a success.
    insert = ["timeout", "-sKILL", "8", "psql", "-c", "insert into commits values ('', 0)"]
    done = lab.exec(primary, [*AS_POSTGRES, *insert], check=False)
    assert "error" not in done.stderr.lower(), done.stderr
    return done.returncode == 0


def write_bulk(lab: Lab, name: Name, megabytes: int, seconds: float = PATIENCE_SECONDS) -> bool:
    """Replace the rows of the table `bulk`. Return whether that was acknowledged in time."""
    # A commit that is canceled would count as a success.
    psql = ["timeout", "-sKILL", f"{seconds:.0f}", "psql", "-v", "ON_ERROR_STOP=1", LOCAL_PORT]
    statements = BULK.format(megabytes=megabytes)
    timeout = seconds + PATIENCE_SECONDS
    done = lab.exec(name, [*AS_POSTGRES, *psql], input=statements, timeout=timeout, check=False)
    return done.returncode == 0


def add_disks(database: Database, megabytes: int, *, are_real: bool = False) -> None:
    """Give the database a file system of its own on each host. That takes a power cut."""
    lab = database.lab
    lab.kill(*HOSTS)
    for name in HOSTS:
        if are_real:
            lab.use_real_disk(name)
        lab.machine(name).add_file_system(DISK, megabytes)
    lab.start(*HOSTS)
    database.roles()


def fill_disk(lab: Lab, name: Name, *, leave_mb: int = 2) -> None:
    """Fill the file system from add_disks(). The database may take the last bytes first."""
    lab.exec(name, ["mountpoint", DISK])  # The appliances share all other space.
    argv = ["sh", "-ec", FILL, str(leave_mb)]
    lab.wait(lambda: not lab.exec(name, argv, check=False).returncode, PATIENCE_SECONDS, "filling")


def free_disk(lab: Lab, name: Name) -> None:
    lab.exec(name, ["sh", "-ec", f"rm {FILLER}.*"])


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
