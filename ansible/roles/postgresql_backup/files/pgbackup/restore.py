"""Restores a copy of the database beside the cluster, and turns a copy into a cluster's data.

A copy lives as long as its transient unit. However that unit ends, systemd deletes the copy.

Invariants:
* A copy never archives, has no TCP port, and runs no subscriptions and no background workers.
* A copy can write only to its own directory, even if the log names the path of a tablespace.
* A directory is deleted only if it has nothing but a copy's files. Debian keeps the operator's
  other clusters in the same place.
* The cluster's data directory is filled by one rename, which fails unless the directory is empty.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from . import host, policy
from .host import ARCHIVE, BIN, CONFIG, DATA, GAP, MB, PROGRAM, Backup, Failure

TEST = "keel-test"
"""The name of the test's copy. The operator may well have a cluster with the name `test`."""
OWN_FILES = {"data", "tablespaces", "spool", "lock", "log", ".s.PGSQL.5432", ".s.PGSQL.5432.lock"}
NO_ROOM = "The disk has no room"
ENDS_AT_GAP = "Later commits are missing, because the archive has a gap there."
ISOLATED = {
    "archive_mode": "off",
    "listen_addresses": "",
    "ssl": "off",
    "synchronous_standby_names": "",
    "max_logical_replication_workers": "0",
    "max_worker_processes": "0",
    "cluster_name": "copy",
    # The cluster's server needs the memory and the disk.
    "shared_buffers": "128MB",
    "huge_pages": "off",
    "max_wal_size": "256MB",
    "wal_keep_size": "0",
    # The server is then not ready until the recovery has ended.
    "hot_standby": "off",
    # The result of the recovery is read from the server's messages.
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "warning",
    "log_timezone": "UTC",
    "lc_messages": "C",
}
SET_BY_RESTORE = (
    *("archive_mode", "restore_command"),
    *("recovery_target_time", "recovery_target_timeline", "recovery_target_action"),
)


def start(name: str, target: str) -> str:
    """Replace the copy of this name, and return the report. Needs root. Raises Failure."""
    # A mistyped time must not cost the previous copy.
    moment = policy.parse_time(target, time.time())
    policy.choose_backup(host.catalog().backups, moment)
    directory = DATA.with_name(name)
    discard(name)
    host.run("install", "-d", "-m", "700", directory)
    with tempfile.NamedTemporaryFile("r", dir="/run") as output:
        properties = [
            *("Type=oneshot", "RemainAfterExit=yes", "User=postgres", "Nice=10"),
            *("ProtectSystem=strict", f"ReadWritePaths={directory}", "OOMScoreAdjust=500"),
            # This is PostgreSQL's immediate shutdown, which does not wait for clients.
            *("KillSignal=SIGQUIT", "LimitCORE=0"),
            f"StandardOutput=append:{output.name}",
            f"ExecStopPost=find {directory} -mindepth 1 -delete",
        ]
        argv = ["systemd-run", "--quiet", "--collect", f"--unit=postgresql-{name}"]
        argv += [f"--property={one}" for one in properties]
        argv += [f"/usr/local/sbin/{PROGRAM}", "recover", name]
        argv += [moment.isoformat() if moment else "latest"]
        done = subprocess.run(argv, capture_output=True, check=False)
        report = output.read().strip()
    if done.returncode != 0:
        raise Failure(report or "The restore was interrupted. Hint: run it again.")
    return report


def discard(name: str) -> None:
    argv = ["systemctl", "stop", f"postgresql-{name}"]
    subprocess.run(argv, capture_output=True, check=False)  # The unit may not exist.
    require_own(DATA.with_name(name))
    host.run("rm", "-rf", DATA.with_name(name), seconds=None)  # A power cut leaves the files.


def require_own(directory: Path) -> None:
    if directory.exists() and not {path.name for path in directory.iterdir()} <= OWN_FILES:
        raise Failure(
            f"{directory} has files that no restore has put there. Hint: move that directory away. "
            "If `pg_lsclusters` lists it, use `pg_renamecluster`."
        )


def recover(name: str, target: datetime | None) -> str:
    """Restore a backup, replay the log, and leave the server running. Raises Failure."""
    directory = DATA.with_name(name)
    catalog = host.catalog()
    histories = read_histories()
    live = [one for one in catalog.backups if not policy.is_abandoned(one, histories, target)]
    if target and catalog.backups and not live:
        raise Failure(
            "Only a deposed primary has made backups, and no later log fits them. "
            "Hint: give no time, to restore that host's last state."
        )
    # Without a better backup, the newest state is restored as far as possible, and reports its gap.
    backup = policy.choose_backup(live or catalog.backups, target)
    require_room(directory, backup)
    timeline = policy.choose_timeline(backup, histories, target)
    paths = [
        f"--pg1-path={directory}/data",
        f"--spool-path={directory}/spool",
        f"--lock-path={directory}/lock",
    ]
    # PostgreSQL takes every exit status up to 125 for the end of the log. A failing repository must
    # stop the recovery instead. Only the status 1 means that the file does not exist.
    fetch = f"pgbackrest --config={CONFIG} --stanza=keel {' '.join(paths)} archive-get %f %p"
    fetch += " || exit $(($? > 1 ? 255 : 1))"
    until = ["--type=time", f"--target={target}", "--target-action=promote"] if target else []
    try:
        host.pgbackrest(
            "restore",
            f"--set={backup.label}",
            *until,
            f"--target-timeline={'current' if timeline == backup.timeline else timeline}",
            "--archive-mode=off",
            f"--tablespace-map-all={directory}/tablespaces",
            f"--recovery-option=restore_command={fetch}",
            *paths,
            seconds=None,
        )
        replay(directory)
    except Failure as failure:
        require_reserve(directory)  # After a short write, pgBackRest names no cause.
        raise Failure(with_hint(str(failure), name, backup)) from None
    commit = last_commit(messages(directory)) or "the end of that backup"
    report = f"Restored the backup {backup.label}, with the commits up to {commit}."
    reached = host.sql("select pg_walfile_name(pg_current_wal_insert_lsn())", directory)
    if not target and policy.ends_early(timeline, reached, catalog.last_segment):
        return f"{report} {ENDS_AT_GAP}"
    return report


def with_hint(error: str, name: str, backup: Backup) -> str:
    if "Hint:" in error:
        return error
    if name == TEST:
        # A differential backup would rely on the same damaged files. The error is last, because
        # keel cuts a check's line.
        return (
            f"The restore failed. Hint: if the repository works, run `{PROGRAM} backup --full` "
            f"on the primary, and then `{PROGRAM} test` here. {error}"
        )
    return (
        f"{error} Hint: run the restore again. If the backup {backup.label} is damaged, "
        f"give a time before that backup in `{PROGRAM} list`."
    )


def read_histories() -> dict[int, list[policy.Fork]]:
    """Return the timelines that have log. An interrupted restore leaves one without."""
    names = host.archived()
    files = names & {f"{name[:8]}.history" for name in names if "." not in name}
    histories: dict[int, list[policy.Fork]] = {}
    for file in sorted(files, reverse=True):
        if (timeline := int(file[:8], 16)) not in histories:
            history = policy.parse_history(host.pgbackrest("repo-get", f"{ARCHIVE}/{file}"))
            histories[timeline] = history
            # A history contains those of its ancestors, which saves a download for each.
            histories |= {fork.timeline: history[:place] for place, fork in enumerate(history)}
    return histories


def require_room(directory: Path, backup: Backup) -> None:
    # Nobody watches a test, so it leaves more room for the cluster.
    is_test = directory.name == TEST
    needed = backup.size * (2 if is_test else 1) + 1024 * MB
    free = shutil.disk_usage(directory).free
    if free < needed:
        other = (
            "set postgresql_backup_test_days to 0 for this host" if is_test else "use another host"
        )
        raise Failure(
            f"{NO_ROOM} for a copy: {free // MB} MB are free, and {needed // MB} MB are needed. "
            f"Hint: make room, or {other}."
        )


def require_reserve(directory: Path) -> None:
    if shutil.disk_usage(directory).free < 512 * MB:
        raise Failure(f"{NO_ROOM} for the rest of the copy. Hint: make room.")


def replay(directory: Path) -> None:
    """Start the copy's server, and wait until it accepts connections. Raises Failure."""
    data = directory / "data"
    settings = ISOLATED | {
        "data_directory": str(data),
        "hba_file": f"{data}/pg_hba.conf",
        "ident_file": f"{data}/pg_ident.conf",
        "unix_socket_directories": str(directory),
    }
    options = [f"--{name}={value}" for name, value in settings.items()]
    with (directory / "log").open("w") as log:
        server = subprocess.Popen([BIN / "postgres", "-D", data, *options], stdout=log, stderr=log)
    while server.poll() is None:
        with contextlib.suppress(FileNotFoundError):
            if "ready" in (data / "postmaster.pid").read_text().split():
                return
        require_reserve(directory)
        time.sleep(0.5)
    raise Failure(explain(messages(directory)))


def messages(directory: Path) -> str:
    return host.run("tail", "--lines=200", directory / "log")


def last_commit(log: str) -> str | None:
    found = re.search(r"last completed transaction was at log time (\S+ \S+)", log)
    return host.shown(datetime.fromisoformat(found[1]).timestamp()) if found else None


def explain(log: str) -> str:
    if "recovery ended before configured recovery target was reached" in log:
        return (
            "The archive ends before that time, or has a gap. The last commit within reach is at "
            f"{last_commit(log) or 'the end of the backup'}. Hint: give an earlier time, a time "
            f"after the next backup in `{PROGRAM} list`, or no time for the newest state."
        )
    errors = re.findall(r"(?:ERROR|FATAL|PANIC): +(.*)", log)
    return f"PostgreSQL could not recover the backup: {'; '.join(errors[-3:]) or log[-500:]}"


def adopt(passwords: Mapping[str, str]) -> None:
    """Move the copy to where Patroni expects the database. Raises Failure."""
    directory = DATA.with_name("copy")
    data = directory / "data"
    if any((data / "pg_tblspc").iterdir()):
        raise Failure(
            "The database has tablespaces, which the playbook cannot place on the hosts. Hint: "
            f"save the copy with `runuser -u postgres -- pg_dumpall -h {directory}`."
        )
    # The backup has the passwords of the lost hosts. Every new host must know its passwords.
    statements = [f"alter system reset {name};" for name in SET_BY_RESTORE]
    statements += ["set log_statement = none;", "set standard_conforming_strings = on;"]
    for role, key in (("postgres", "superuser"), ("replicator", "replication")):
        literal = passwords[key].replace("'", "''")
        statements.append(f"alter role {role} password '{literal}';")
    host.sql("\n".join(statements), directory)
    host.run(BIN / "pg_ctl", "stop", "--mode=fast", "--timeout=3600", "-D", data, seconds=None)
    # The copy has archived nothing. Without the history of its timeline in the archive, another
    # restore would give the same number to a different timeline.
    history = max(data.glob("pg_wal/*.history"))
    host.pgbackrest("archive-push", "--no-archive-async", f"--pg1-path={data}", history)
    (data / "postmaster.opts").unlink()  # Patroni would reuse the copy's options.
    GAP.touch()
    data.rename(DATA)
    os.sync()
