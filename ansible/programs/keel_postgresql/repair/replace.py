"""Replaces a broken standby's data, and keeps or deletes the old data.

Invariants:
* Patroni replaces the data. It refuses that on the leader, and during a rewind or another copy.
* Old data is deleted only while this host and another have all commits.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from keel_postgresql import patroni
from keel_postgresql.host import Host
from keel_postgresql.patroni import Config
from keel_postgresql.repair import policy, state
from keel_postgresql.repair.policy import Refusal, Room
from keel_postgresql.repair.primary import Primary, find_healthy

REINIT_ATTEMPTS = 20
"""Patroni objects during each of its attempts to start the server."""


def old_directory(host: Host) -> Path:
    """Return the directory with a directory for each copy, and the data that it has replaced."""
    return host.layout.data.with_suffix(".old")


def measure_room(host: Host, primary: Primary) -> Room:
    disk = host.disk(host.layout.data)
    used = 0
    for path in host.layout.data.rglob("*"):
        with suppress(FileNotFoundError):
            used += path.stat().st_size
    return Room(total=disk.total, free=disk.free, old_data=used, new_data=primary.size())


def is_mounted(host: Host, path: Path) -> bool:
    """Path.is_mount() misses a bind mount within one file system."""
    return host.run("mountpoint", "--quiet", path).status == 0


def can_link(host: Host) -> bool:
    """Return whether hard links beside the directory can keep all of its data."""
    data = host.layout.data
    return not is_mounted(host, data) and not any(data.glob("pg_tblspc/*"))


def is_unfinished_copy(data: Path) -> bool:
    """pg_basebackup writes the label first, and the control file last."""
    return (data / "backup_label").exists() and not any(data.glob("global/pg_control*"))


def link_files(host: Host, target: Path) -> str:
    """Give each file a second name, which needs no room. Return the error, or an empty text."""
    done = host.run("cp", "--archive", "--link", host.layout.data, target, seconds=None)
    host.run("sync", seconds=None)
    return f"cp failed: {done.errors[:200]}" if done.status else ""


def reinitialize(host: Host, config: Config) -> str:
    """Ask Patroni for a new copy. Return its objection, or an empty text."""
    for _ in range(REINIT_ATTEMPTS):
        objection = patroni.order(host, config, "POST", "/reinitialize")
        if not objection:
            break
        host.sleep(0.3)
    return objection


def copy_database(host: Host, primary: Primary) -> bool:
    """Let Patroni replace the data, and return whether it has begun. Raises Refusal."""
    data, log = host.layout.data, host.layout.wal
    if data.is_symlink() or log.is_symlink() or is_mounted(host, log):
        raise Refusal("a copy would move the data or pg_wal to another place")
    standbys = primary.current_standbys()
    if primary.config.name in standbys:
        return False
    keeps = policy.keeps_old_data(
        measure_room(host, primary),
        copies=len(list(old_directory(host).glob("*"))),
        can_link=can_link(host),
        is_redundant=bool(standbys) or is_unfinished_copy(data),
    )
    record = old_directory(host) / f"{datetime.fromtimestamp(host.time(), UTC):%Y-%m-%dT%H%M%SZ}"
    record.mkdir(mode=0o700, parents=True)
    objection = link_files(host, record / "data") if keeps else ""
    if objection := objection or reinitialize(host, primary.config):
        shutil.rmtree(record)
        state.say(host, f"The copy is postponed: {objection}")
        return False
    fate = f"stays in {record}" if keeps else "is deleted, because no commit depends on it"
    state.say(
        host,
        f"This standby is broken. Copying the database from {primary.name}. The old data {fate}.",
    )
    return True


def delete_old_data(host: Host, config: Config) -> None:
    """Delete what is a week old, or what would make the check postgresql-disk warn."""
    old, now = old_directory(host), host.time()
    due = [one for one in old.glob("*") if now - one.stat().st_mtime > policy.KEEP_SECONDS]
    disk = host.disk(host.layout.data)
    if not due and disk.free < disk.total // 4:
        due = list(old.glob("*/data"))  # The empty directories still count as copies.
    primary = find_healthy(host, config) if due else None
    standbys = primary.current_standbys() if primary else set()
    if primary and standbys and config.name in {primary.name, *standbys}:
        for path in due:
            shutil.rmtree(path)
            state.say(host, f"Deleted {path}, because the new copy works.")
