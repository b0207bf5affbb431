"""Gives the database a repository, causes its faults, and types the commands of the manual.

store = SftpStore(lab, D)
laptop.write_inventory(hosts, **store.variables())
laptop.play("postgresql")
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import postgresql
from netns.steps.laptop import PLAY_SECONDS, Laptop, Played

PROGRAM = "keel-postgresql-backup"
COPY = "/var/lib/postgresql/17/copy"
PASSPHRASE = "Zq7passphrase #=;'\"\\ $HOME %p ü"
CHECKS = ("backup", "archive", "archive-gap", "pages", "restore-test", "repository")
OK, WARNING, CRITICAL = range(3)

PORT = 2222
SERVE = f"""
if ! id store; then
    useradd --create-home --password '*' store
    ssh-keygen -q -t ed25519 -N '' -f /root/store_key
    install -D -m 644 /root/store_key.pub /home/store/.ssh/authorized_keys
fi
mkdir -p /run/sshd
systemctl is-active store || systemd-run --collect --unit store --service-type notify \\
    /usr/sbin/sshd -D -p {PORT} -o PidFile=none -o UsePAM=no
systemctl kill --signal CONT store
"""
LIMIT = """
nft add table inet uplink
nft add chain inet uplink input '{{ type filter hook input priority filter; }}'
nft add rule inet uplink input tcp dport {port} limit rate over {mbytes} mbytes/second drop
"""


class SftpStore:
    """An SFTP server on an appliance, which the hosts reach over the underlay."""

    PATH = "/home/store/keel"

    def __init__(self, lab: Lab, name: Name) -> None:
        self.lab = lab
        self.name = name
        self.serve()

    def variables(self) -> dict[str, str]:
        """Return the inventory's variables for this repository."""
        address = self.lab.address(self.name)
        server = f"[{address}]" if ":" in address else address
        return {
            "postgresql_backup_repository": f"sftp://store@{server}:{PORT}{self.PATH}",
            "postgresql_backup_passphrase": PASSPHRASE,
            "postgresql_backup_ssh_key": self._run("cat /root/store_key"),
            "postgresql_backup_host_keys": self._run(f"ssh-keyscan -p {PORT} {address} | sort"),
        }

    def serve(self) -> None:
        """Start the server, or end its fault."""
        self._run(SERVE)

    def refuse(self) -> None:
        self._run("systemctl stop store")

    def hang(self) -> None:
        """The kernel still accepts connections, but the server does not respond."""
        self._run("systemctl kill --signal STOP store")

    @contextmanager
    def limited_to(self, mbytes: int) -> Iterator[None]:
        """Receive at most this many megabytes per second."""
        self._run(LIMIT.format(port=PORT, mbytes=mbytes))
        yield
        self._run("nft delete table inet uplink")

    def fingerprint(self) -> str:
        """Return a text that changes with any file of the repository."""
        return self._run(f"find {self.PATH} -printf '%p %s %T@\\n' | sort | sha256sum")

    def _run(self, script: str) -> str:
        return self.lab.exec(self.name, ["sh", "-ec", script]).stdout


def check(lab: Lab, name: Name, which: str) -> tuple[int, str]:
    """Run one of CHECKS, and return its state and its line."""
    done = lab.exec(name, [f"/etc/keel/checks.d/postgresql-{which}"], check=False)
    return done.returncode, (done.stdout + done.stderr).strip()


def wait_for_check(lab: Lab, name: Name, which: str, state: int) -> str:
    """Wait until a check has this state, and return its line."""
    what = f"the check {which} on {name} to have the state {state}"
    lab.wait(lambda: check(lab, name, which)[0] == state, PATIENCE_SECONDS, what)
    return check(lab, name, which)[1]


def type_manual(lab: Lab, name: Name, text: str, page: Path = postgresql.MANUAL) -> str:
    """Run the page's only block of commands that has this text, and return the output."""
    script = postgresql.script_with(text, page)
    return lab.exec(name, ["bash", "-o", "pipefail", "-ec", script], timeout=PLAY_SECONDS).stdout


def now(lab: Lab, name: Name) -> str:
    """Return a time between the earlier and the later commits, in a zone that no host uses."""
    return postgresql.sql(lab, name, "set timezone = 'Asia/Kolkata'; select now()")


def create_orders(lab: Lab, name: Name, rows: int) -> None:
    """Create the table of the manual's example. The database `app` must exist."""
    in_app(
        lab,
        name,
        "create table orders (id serial primary key, item text);"
        f"insert into orders (item) select 'anchor' from generate_series(1, {rows});",
    )


def in_app(lab: Lab, name: Name, statement: str) -> str:
    """Run a statement in the primary's database `app`, and return the rows."""
    psql = ["psql", "-v", "ON_ERROR_STOP=1", "-qAt", f"dbname=app {postgresql.connection()}"]
    return lab.exec(name, [*postgresql.AS_POSTGRES, *psql], input=statement).stdout.strip()


def restore_copy(laptop: Laptop, time: str, *options: str) -> Name:
    """Restore a copy beside the cluster, and return its host."""
    played = laptop.play("postgresql_restore", *options, postgresql_restore_time=time)
    return Name(re.findall(r"The copy runs on (\w+)\.", played.output)[0])


def bring_orders_back(lab: Lab, name: Name) -> None:
    """Type the manual's steps 2 to 4 on the host of the copy."""
    for text in ("from orders", "pg_restore", "stop postgresql-copy"):
        type_manual(lab, name, text)


def write_log(lab: Lab, name: Name, segments: int) -> None:
    """Complete this many segments of the log."""
    postgresql.sql(lab, name, "select pg_current_xact_id(); select pg_switch_wal();\n" * segments)


def wait_until_archived(lab: Lab, name: Name) -> float:
    """Wait until the primary has archived the commits so far by itself. Return the seconds."""
    # archive_timeout ignores a segment with only housekeeping records, so this query commits.
    newest = "select pg_walfile_name(pg_current_wal_lsn() - 1), pg_current_xact_id()"
    segment, _ = postgresql.sql(lab, name, newest).split("|")
    query = f"select left(last_archived_wal, 24) >= '{segment}' and last_archived_wal !~ 'history'"
    query += " from pg_stat_archiver"
    return lab.wait(lambda: postgresql.sql(lab, name, query) == "t", PATIENCE_SECONDS, "archiving")


def lose_machines(laptop: Laptop, names: Sequence[Name]) -> None:
    reinstall(laptop.lab, names, laptop.lab.state().layers)
    laptop.prepare(*names, layers=postgresql.LAYERS)


def reinstall(lab: Lab, names: Sequence[Name], layers: Sequence[Path]) -> None:
    """Cut the power of these appliances, and boot them with new disks, as a provider would."""
    lab.kill(*names)
    for name in names:
        machine = lab.machine(name)
        machine.unmount()
        for part in ("upper", "work"):
            shutil.rmtree(machine.disk / part)
        machine.create(layers, lab.state().mode, packaged_spec=True)
    lab.start(*names)


def restore_cluster(laptop: Laptop, *options: str, check: bool = True) -> Played:
    into = ("-e", "postgresql_restore_into=cluster")
    return laptop.play("postgresql_restore", *into, *options, check=check)
