"""Observes the database that the playbook `postgresql` has set up, and commits rows in it.

The clients use the manual's connection string with several hosts, or the local port.
"""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from netns import inside
from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import etcdcluster, manual, repository

MANUAL = CHECKOUT / "docs/postgresql.md"
LAYERS = ("patroni", "database")
"""The layers with the packages that the playbook installs."""
INSTALLED = "database"
"""An image that has those packages already, which saves a third of the playbook's first run."""
LOCAL_PORT = "host=localhost port=5000"
"""A client of the local port needs no timeouts of its own."""
CLIENT = Path(inside.__file__).parent / "commits.py"
AS_POSTGRES = ["runuser", "-u", "postgres", "--"]
CONFIG = "/etc/patroni/config.yml"
DATA = "/var/lib/postgresql/17/keel"
PATRONICTL = ["patronictl", "-c", CONFIG]
ROWS = 100
DEMOTION = "Demoting self ("
"""Patroni logs this text whenever it stops a primary, except at its own exit."""


def connection() -> str:
    """Return the manual's connection string for applications."""
    (found,) = re.findall(r"^```\n(host=.*?)^```$", manual.read(MANUAL), re.MULTILINE | re.DOTALL)
    return " ".join(found.split())


def script_with(text: str, page: Path = MANUAL) -> str:
    """Return the page's only block of commands that has this text."""
    blocks = re.findall(r"^```\w*\n(.*?)^```$", manual.read(page), re.M | re.S)
    (script,) = (block for block in blocks if text in block)
    return str(script)


def sql(lab: Lab, name: Name, statement: str, *, target: str = "") -> str:
    """Run a statement on the primary, from any host, and return the rows. Raises ExecFailed."""
    argv = [*AS_POSTGRES, "psql", "-v", "ON_ERROR_STOP=1", "-qAt", target or connection()]
    return lab.exec(name, argv, input=statement).stdout.strip()


def local(lab: Lab, name: Name, statement: str) -> str:
    return sql(lab, name, statement, target="postgres")


def insert_rows(lab: Lab, primary: Name, label: str) -> None:
    local(lab, primary, f"insert into commits select '{label}', generate_series(1, {ROWS})")


def count_rows(lab: Lab, name: Name, label: str, target: str = "postgres") -> int:
    query = f"select count(*) from commits where writer = '{label}'"
    return int(sql(lab, name, query, target=target))


def api(lab: Lab, name: Name, path: str) -> Any:
    """Return a document of this host's Patroni, or {} if Patroni does not respond."""
    argv = ["curl", "-sf", "--max-time", "10", f"http://{name}.keel:8008/{path}"]
    return json.loads(lab.exec(name, argv, check=False).stdout or "{}")


def roles(lab: Lab, name: Name) -> dict[Name, str]:
    """Return the role of each host that runs as the primary, or streams from it."""
    members = api(lab, name, "cluster").get("members", [])
    working = {("leader", "running"), ("quorum_standby", "streaming")}
    return {one["name"]: one["role"] for one in members if (one["role"], one["state"]) in working}


def wait_for_primary(lab: Lab, names: Sequence[Name]) -> Name:
    """Wait until exactly these hosts are a primary and its standbys, and return the primary.

    All hosts must agree, because a host that was cut off still reports the old roles.
    """
    primaries: list[Name] = []

    def is_whole() -> bool:
        found = roles(lab, names[0])
        primaries[:] = [name for name, role in found.items() if role == "leader"]
        is_complete = bool(primaries) and sorted(found) == sorted(names)
        if not is_complete or any(roles(lab, name) != found for name in names[1:]):
            return False
        # A host is listed as the leader while it still waits for its promotion.
        return bool(api(lab, primaries[0], "patroni").get("role") == "primary")

    lab.wait(is_whole, PATIENCE_SECONDS, f"a primary and its standbys on {', '.join(names)}")
    return primaries[0]


def switch_over(lab: Lab, names: Sequence[Name], name: Name) -> None:
    """Make this host the primary, and wait until the others stream from it."""
    if wait_for_primary(lab, names) != name:
        lab.exec(name, [*PATRONICTL, "switchover", "--force", "--candidate", name])
    lab.wait(
        lambda: wait_for_primary(lab, names) == name, PATIENCE_SECONDS, f"{name} to be the primary"
    )


def erase(lab: Lab, name: Name) -> None:
    """Kill the database on this host, and delete the files that a new machine lacks."""
    lab.exec(name, ["systemctl", "kill", "--signal=KILL", "patroni"])
    lab.exec(name, ["systemctl", "stop", "patroni"])
    lab.exec(name, ["rm", "-rf", DATA, CONFIG])


def demotions(lab: Lab, names: Sequence[Name]) -> int:
    """Return how often a primary has demoted itself on these appliances, in all their boots."""
    return sum(lab.journal(name, "-u", "patroni", "-o", "cat").count(DEMOTION) for name in names)


def move_etcd_leader(lab: Lab, name: Name) -> None:
    """Make this member the leader of etcd."""
    argv = ["keel", "mesh", "etcd", "leader", name]

    def leads() -> bool:
        status = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]
        if status.get("leader") == status["header"]["member_id"]:
            return True
        lab.exec(name, argv, check=False)
        return False

    lab.wait(leads, PATIENCE_SECONDS, f"{name} to lead etcd")


def enable_ufw(lab: Lab, name: Name, *, ports: str = "2379,2380,4780") -> None:
    """Install a firewall that admits only SSH, WireGuard, and these ports inside the mesh."""
    repository.install(lab, name, "ufw")
    for rule in ("22/tcp", "51820/udp", f"in on keel0 proto tcp to any port {ports}"):
        lab.exec(name, ["ufw", "allow", *rule.split()])
    lab.exec(name, ["ufw", "--force", "enable"])


def create_table(lab: Lab, name: Name) -> None:
    """Create the table of the writers."""
    sql(lab, name, "create table if not exists commits (writer text, number integer)")


class Session:
    """One connection of psql, which ends at the first error."""

    def __init__(self, lab: Lab, name: Name, *, target: str = LOCAL_PORT) -> None:
        argv = [*AS_POSTGRES, "psql", "-v", "ON_ERROR_STOP=1", "-qAt", target]
        self.process = lab.popen(name, argv)
        self.ask("select 'connected'")

    def ask(self, statements: str) -> str:
        """Return the first row of the result, or "" if the connection is lost."""
        assert self.process.stdin
        assert self.process.stdout
        print(f"{statements};", file=self.process.stdin, flush=True)
        return str(self.process.stdout.readline()).strip()

    def close(self) -> None:
        self.process.communicate(timeout=PATIENCE_SECONDS)


class Writer:
    """An application on one host, which commits one row after the other until it is stopped."""

    def __init__(
        self, lab: Lab, name: Name, *, target: str = "", runner: Sequence[str] = AS_POSTGRES
    ) -> None:
        self.lab = lab
        self.target = target or connection()
        self.name = name
        self.label = f"{name}-{time.time_ns()}"
        self.acknowledged: list[tuple[int, float]] = []
        """The number and the monotonic time of each commit."""
        argv = [*runner, "python3", "-c", CLIENT.read_text(), self.target, self.label]
        self.process = lab.popen(name, argv)
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            number, when = line.split()
            self.acknowledged.append((int(number), float(when)))

    def wait_for_commit(self) -> None:
        """Wait for a commit that was begun after this call. Raises TimeoutError."""
        wanted = len(self.acknowledged) + 2
        what = f"a commit from {self.name}"
        self.lab.wait(lambda: len(self.acknowledged) >= wanted, PATIENCE_SECONDS, what)

    def stop(self) -> None:
        """End the client, unless it has died with its appliance."""
        assert self.process.stdin
        self.process.stdin.close()
        self.process.wait(PATIENCE_SECONDS)
        self.reader.join()

    def longest_pause(self) -> float:
        """Return the longest time between two acknowledged commits, in seconds."""
        return max(late - early for (_, early), (_, late) in pairwise(self.acknowledged))

    def lost(self, through: Name) -> list[int]:
        """Return the acknowledged commits that the primary lacks."""
        acknowledged = list(self.acknowledged)  # The client may commit more during the query.
        query = f"select number from commits where writer = '{self.label}'"
        stored = set(map(int, sql(self.lab, through, query, target=self.target).split()))
        return [number for number, _ in acknowledged if number not in stored]


def start_writers(lab: Lab, names: Sequence[Name], *, target: str = "") -> list[Writer]:
    """Start a writer on each of these hosts, and wait until each has committed."""
    writers = [Writer(lab, name, target=target) for name in names]
    for writer in writers:
        writer.wait_for_commit()
    return writers
