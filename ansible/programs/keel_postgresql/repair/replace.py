"""Replaces a broken standby's data, and keeps or deletes the old data.

Invariants:
* Patroni replaces the data. It refuses that on the leader, and during a rewind or another copy.
* Old data is deleted only while the primary and a standby have all commits, or if that data is an
  unfinished copy.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from keel_postgresql import patroni, timer_state as state
from keel_postgresql.host import Host
from keel_postgresql.patroni import Config
from keel_postgresql.repair import policy
from keel_postgresql.repair.policy import Refusal, Room
from keel_postgresql.repair.primary import Primary, find_healthy

TOPIC = "repair"
REINIT_ATTEMPTS = 20
"""Patroni objects during each of its attempts to start the server."""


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
    # A sync of all file systems would also wait for a repository that hangs.
    host.run("sync", "--file-system", host.layout.data, seconds=None)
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
        copies=len(list(host.layout.old_data.glob("*"))),
        can_link=can_link(host),
        is_redundant=bool(standbys) or is_unfinished_copy(data),
    )
    record = host.layout.old_data / f"{datetime.fromtimestamp(host.time(), UTC):%Y-%m-%dT%H%M%SZ}"
    record.mkdir(mode=0o700, parents=True)
    objection = link_files(host, record / "data") if keeps else ""
    if objection := objection or reinitialize(host, primary.config):
        shutil.rmtree(record)
        state.say(host, TOPIC, f"The copy is postponed: {objection}")
        return False
    fate = f"stays in {record}" if keeps else "is deleted, because no commit depends on it"
    state.say(
        host,
        TOPIC,
        f"This standby is broken. Copying the database from {primary.name}. The old data {fate}.",
    )
    return True


def delete_old_data(host: Host, config: Config) -> None:
    """Delete the data that a copy has replaced, once no commit depends on it. Raises SqlError."""
    kept = sorted(host.layout.old_data.glob("*/data"))
    primary = find_healthy(host, config) if kept else None
    if primary and (standbys := primary.current_standbys()):
        for path in kept:
            shutil.rmtree(path)  # The empty directory still counts as a copy.
            host.say(
                f"Deleted {path}, because {primary.name} and {min(standbys)} have all commits."
            )


def forget_old_copies(host: Host) -> None:
    """Let the copies of more than a week ago stop counting. This host works."""
    for record in host.layout.old_data.glob("*"):
        if host.time() - record.stat().st_mtime > policy.KEEP_SECONDS and not any(record.iterdir()):
            record.rmdir()
