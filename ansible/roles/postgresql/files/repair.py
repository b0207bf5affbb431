"""One pass of postgresql-repair.timer: brings back this host's standby if it is stuck.

The pass first lets the standby read the backups' archive, and then asks Patroni for a new copy of
the database. repair_policy.py has the decisions. Patroni's remove_data_directory_* settings would
delete the data before a copy exists, and cover only a failed rewind.

Invariants:
* A primary is healthy if it has Patroni's lock, and accepts this host's replication connection.
* Patroni replaces the data. It refuses that on the leader, and during a rewind or another copy.
* Old data is deleted only while this host and another have all commits.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import time
from base64 import b64encode
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import psutil
import psycopg2
import repair_policy as policy
import yaml  # type: ignore[import-untyped]
from repair_policy import NoRoom, Refusal, Room, Stall, Step

CONFIG = Path("/etc/patroni/config.yml")
STATE = Path("/run/postgresql-repair")
STALL = STATE / "stall.json"
LAST_LINE = STATE / "last-line"
READ_ARCHIVE = STATE / "read-archive"
"""pgbackrest-fetch asks the repository only while this file exists."""
API_PORT = 8008
API_SECONDS = 20
# A standby whose log is gone connects again and again, and seems to stream for a moment each time.
SETTLED_SECONDS = 10


@dataclass(frozen=True, kw_only=True)
class Primary:
    name: str
    address: str
    run: str
    """Changes with every start and promotion."""


class Host:
    """This host's Patroni, and its connections to the primary."""

    def __init__(self) -> None:
        self.config = yaml.safe_load(CONFIG.read_text())
        self.name: str = self.config["name"]
        self.api: str = self.config["restapi"]["connect_address"]
        self.data = Path(self.config["postgresql"]["data_dir"])
        self.old = self.data.with_suffix(".old")
        """Has a directory for each copy, with the data that the copy has replaced."""

    def query(self, primary: Primary, statement: str, role: str = "superuser") -> Any:
        account = self.config["postgresql"]["authentication"][role]
        connection = psycopg2.connect(
            host=primary.address,
            user=account["username"],
            password=account["password"],
            dbname="postgres",
            application_name="postgresql-repair",
            replication=role == "replication",
        )
        with closing(connection):
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(statement)
            return cursor.fetchall()

    def reinitialize(self) -> str:
        """Ask Patroni for a new copy. Return its objection, or an empty text."""
        account = self.config["restapi"]["authentication"]
        token = b64encode(f"{account['username']}:{account['password']}".encode()).decode()
        for _ in range(20):  # Patroni objects during each of its attempts to start the server.
            status, body = request(
                self.api, "POST", "/reinitialize", Authorization=f"Basic {token}"
            )
            if status == HTTPStatus.OK:
                return ""
            time.sleep(0.3)
        return body or f"status {status}"


def request(address: str, method: str, path: str, **headers: str) -> tuple[int, str]:
    with closing(HTTPConnection(address, timeout=API_SECONDS)) as connection:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read(policy.MB).decode(errors="replace")


def document(address: str, path: str) -> Any:
    """Return a document of Patroni, or {} if Patroni denies it or does not respond."""
    with suppress(OSError, HTTPException, ValueError):
        status, body = request(address, "GET", path)
        if status == HTTPStatus.OK:
            return json.loads(body)
    return {}


def healthy_primary(host: Host) -> Primary | None:
    """Return the primary, which may be this host. Raises psycopg2.Error."""
    members = document(host.api, "/cluster").get("members", [])
    leader = next((one for one in members if one["role"] == "leader"), None)
    if leader is None:
        return None
    status = document(f"[{leader['host']}]:{API_PORT}", "/primary")
    if "timeline" not in status:
        return None
    run = f"{status['timeline']} {status['postmaster_start_time']}"
    primary = Primary(name=leader["name"], address=leader["host"], run=run)
    host.query(primary, "IDENTIFY_SYSTEM", "replication")
    return primary


def current_standbys(host: Host, primary: Primary) -> set[str]:
    """Return the standbys that have replayed all that the primary had at the call."""
    ((position,),) = host.query(primary, "select pg_current_wal_flush_lsn()")
    time.sleep(3)
    rows = host.query(
        primary,
        "select application_name, replay_lsn - '0/0' from pg_stat_replication"
        " where usename = 'replicator' and state = 'streaming' and replay_lsn is not null",
    )
    high, low = position.split("/")
    return {name for name, replayed in rows if replayed >= int(high, 16) << 32 | int(low, 16)}


@dataclass(frozen=True, kw_only=True)
class Process:
    title: str
    is_settled: bool


def find_process(pattern: str) -> Process | None:
    """Return a process of Patroni's unit whose title matches."""
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if "/patroni.service" not in Path(f"/proc/{process.pid}/cgroup").read_text():
                continue
            title = " ".join(process.cmdline())
            if re.search(pattern, title):
                is_settled = time.time() - process.create_time() > SETTLED_SECONDS
                return Process(title=title, is_settled=is_settled)
    return None


def observe_stall(primary: Primary, status: Any) -> Stall | None:
    """Return where the standby stands, or None while it works without showing a position."""
    if status["state"] == "creating replica" or find_process("/pg_rewind |/postgres --single"):
        return None
    startup = find_process("^postgres: keel: startup")
    position = status.get("xlog", {}).get("replayed_location") or 0
    if startup and not position:
        # Until the server accepts connections, only the title shows its segment, which has 1 MB.
        if segment := re.search(r"[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})", startup.title):
            position = (int(segment[1], 16) << 32) + int(segment[2], 16) * policy.MB
        elif startup.is_settled:
            return None  # After a crash, the server first syncs all its files.
    return Stall(primary=primary.run, position=position, since=time.monotonic())


def stalled_seconds(now: Stall) -> float:
    """Store the observation, and return how long the standby has been stuck."""
    try:
        before = Stall(**json.loads(STALL.read_text()))
    except (FileNotFoundError, ValueError):
        before = None
    stall = policy.current_stall(before, now)
    STALL.write_text(json.dumps(asdict(stall)))
    return now.since - stall.since


def measure_room(host: Host, primary: Primary) -> Room:
    ((size,),) = host.query(primary, "select pg_tablespace_size('pg_default')")
    disk = shutil.disk_usage(host.data)
    used = 0
    for path in host.data.rglob("*"):
        with suppress(FileNotFoundError):
            used += path.stat().st_size
    return Room(total=disk.total, free=disk.free, old_data=used, new_data=size)


def is_mounted(path: Path) -> bool:
    """Path.is_mount() misses a bind mount within one file system."""
    argv = ["mountpoint", "--quiet", str(path)]
    return subprocess.run(argv, check=False).returncode == 0


def can_link(data: Path) -> bool:
    """Return whether hard links beside the directory can keep all of its data."""
    return not is_mounted(data) and not any(data.glob("pg_tblspc/*"))


def is_unfinished_copy(data: Path) -> bool:
    """pg_basebackup writes the label first, and the control file last."""
    return (data / "backup_label").exists() and not any(data.glob("global/pg_control*"))


def copy_database(host: Host, primary: Primary) -> None:
    """Let Patroni replace the data. Raises Refusal."""
    log = host.data / "pg_wal"
    if host.data.is_symlink() or log.is_symlink() or is_mounted(log):
        raise Refusal("a copy would move the data or pg_wal to another place")
    standbys = current_standbys(host, primary)
    if host.name in standbys:
        return
    keeps = policy.keeps_old_data(
        measure_room(host, primary),
        copies=len(list(host.old.glob("*"))),
        can_link=can_link(host.data),
        is_redundant=bool(standbys) or is_unfinished_copy(host.data),
    )
    record = host.old / time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime())
    record.mkdir(mode=0o700, parents=True)
    objection = link_files(host.data, record / "data") if keeps else ""
    if objection := objection or host.reinitialize():
        shutil.rmtree(record)
        say(f"The copy is postponed: {objection}")
        return
    fate = f"stays in {record}" if keeps else "is deleted, because no commit depends on it"
    say(f"This standby is broken. Copying the database from {primary.name}. The old data {fate}.")
    end_repair()


def link_files(source: Path, target: Path) -> str:
    """Give each file a second name, which needs no room. Return the error, or an empty text."""
    argv = ["cp", "--archive", "--link", str(source), str(target)]
    done = subprocess.run(argv, capture_output=True, errors="replace", check=False)
    os.sync()
    return f"cp failed: {done.stderr[:200]}" if done.returncode else ""


def delete_old_data(host: Host) -> None:
    """Delete what is a week old, or what would make the check postgresql-disk warn."""
    now = time.time()
    due = [one for one in host.old.glob("*") if now - one.stat().st_mtime > policy.KEEP_SECONDS]
    disk = shutil.disk_usage(host.data)
    if not due and disk.free < disk.total // 4:
        due = list(host.old.glob("*/data"))  # The empty directories still count as copies.
    primary = healthy_primary(host) if due else None
    standbys = current_standbys(host, primary) if primary else set()
    if primary and standbys and host.name in {primary.name, *standbys}:
        for path in due:
            shutil.rmtree(path)
            say(f"Deleted {path}, because the new copy works.")


def end_repair() -> None:
    for path in (STALL, READ_ARCHIVE):
        path.unlink(missing_ok=True)


def say(line: str) -> None:
    """Log the line, unless the last pass has done so."""
    if not LAST_LINE.exists() or LAST_LINE.read_text() != line:
        print(line, flush=True)  # noqa: T201
        LAST_LINE.write_text(line)


def works(status: Any) -> bool:
    """Return whether this host is the primary, or streams."""
    if status.get("replication_state") == "streaming":
        receiver = find_process("^postgres: keel: walreceiver")
        return receiver is not None and receiver.is_settled
    return (status.get("role"), status.get("state")) == ("primary", "running")


def tend(host: Host) -> None:
    """Take the next step. Raises Refusal, psycopg2.Error, OSError and HTTPException."""
    status = document(host.api, "/patroni")
    if works(status):
        end_repair()
        LAST_LINE.unlink(missing_ok=True)
        delete_old_data(host)
        return
    is_paused = status.get("pause") or status.get("xlog", {}).get("paused")
    has_data = any(host.data.glob("*"))  # Patroni fills an empty directory by itself.
    primary = healthy_primary(host) if status and has_data and not is_paused else None
    stall = observe_stall(primary, status) if primary and primary.name != host.name else None
    if not primary or not stall:
        end_repair()
        return
    if status["state"] == "starting":
        # After a rewind from an idle primary, the start may wait for that primary's next record.
        host.query(primary, "set synchronous_commit = local; select pg_current_xact_id()")
    has_control_file = (host.data / "global/pg_control").exists()
    step = policy.next_step(stalled_seconds(stall), has_control_file=has_control_file)
    if step is Step.COPY:
        copy_database(host, primary)
    elif step is Step.READ_ARCHIVE and "recovery_conf" in host.config["postgresql"]:
        READ_ARCHIVE.touch()
        say(f"This standby gets no log from {primary.name}. Trying the backups' archive.")


def main() -> None:
    host = Host()
    try:
        tend(host)
    except NoRoom as refusal:
        say(f"The repair refuses, because {refusal}. Hint: make room. The repair then continues.")
    except Refusal as refusal:
        say(
            f"The repair refuses, because {refusal}. Hint: read `journalctl -u patroni`,"
            " and remove the cause. To give up this host's data, run"
            f" `patronictl -c {CONFIG} reinit --force keel {host.name}`."
        )
    except (psycopg2.Error, OSError, HTTPException) as error:
        end_repair()
        say(f"The repair waits: {' '.join(str(error).split())}")


if __name__ == "__main__":
    main()
