"""The applications of a storm: they transfer money through each host's local port."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import postgresql
from netns.steps.postgresql import AS_POSTGRES, LOCAL_PORT
from netns.storm.history import Commit

CLIENT = Path(inside.__file__).parent / "transfers.py"
ACCOUNTS = 100
OPENING_BALANCE = 1000
TABLES = f"""
create table accounts (id integer primary key, balance integer);
insert into accounts select generate_series(0, {ACCOUNTS - 1}), {OPENING_BALANCE};
create table transfers (key text primary key, source integer, target integer, amount integer);
"""
RIGHT_ACCOUNTS = f"""
select count(*) from accounts where balance = {OPENING_BALANCE}
    + (select coalesce(sum(amount), 0) from transfers where target = id)
    - (select coalesce(sum(amount), 0) from transfers where source = id)
"""


class Bank:
    """Creates the tables, and records every commit that an application has seen succeed."""

    def __init__(self, lab: Lab, hosts: Sequence[Name]) -> None:
        self.lab = lab
        self.hosts = hosts
        self.commits: list[Commit] = []
        self.alone: list[str] = []
        """The keys of the commits that a server without a standby has acknowledged."""
        self._clients: list[tuple[subprocess.Popen[str], threading.Thread]] = []
        postgresql.sql(lab, hosts[0], TABLES)

    def start(self, name: Name) -> None:
        """Start the application on a host. It ends with that host's next shutdown."""
        arguments = [LOCAL_PORT, f"{name}{len(self._clients)}", str(ACCOUNTS), *self.hosts]
        argv = [*AS_POSTGRES, "python3", "-c", CLIENT.read_text(), *arguments]
        process = self.lab.popen(name, argv)
        reader = threading.Thread(target=self._read, args=(process,), daemon=True)
        reader.start()
        self._clients.append((process, reader))

    def _read(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout
        for record in map(json.loads, process.stdout):
            if "alone" in record:
                self.alone.append(record["alone"])
            else:
                self.commits.append(Commit(**record))

    def wait_for_commits(self) -> None:
        """Wait for a new commit from every host."""
        known = len(self.commits)
        self.lab.wait(
            lambda: {one.key[0] for one in self.commits[known:]} == set(self.hosts),
            PATIENCE_SECONDS,
            "a commit from every host",
        )

    def stop(self) -> None:
        """Kill the applications. A commit that is canceled instead would count as a success."""
        for process, reader in self._clients:
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
            reader.join(PATIENCE_SECONDS)

    def keys(self, name: Name, target: str, *, until: str = "") -> set[str]:
        """Return the transfers that a server has, or had at the time `until`."""
        condition = f"pg_xact_commit_timestamp(xmin) <= '{until}'" if until else "true"
        query = f"select key from transfers where {condition}"
        return set(postgresql.sql(self.lab, name, query, target=target).split())

    def has_right_sums(self, name: Name, target: str) -> bool:
        return int(postgresql.sql(self.lab, name, RIGHT_ACCOUNTS, target=target)) == ACCOUNTS
