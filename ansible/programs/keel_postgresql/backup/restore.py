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
import re
import tempfile
from collections.abc import Mapping
from datetime import datetime
from functools import partial
from pathlib import Path

from keel_postgresql.health import extensions
from keel_postgresql.host import MB, Failure, Host
from keel_postgresql.plugin import Problem
from keel_postgresql.setup import objects

from . import archive, commands, losses, paths, pgbackrest, policy, server, state, times, transfer
from .paths import PROGRAM
from .pgbackrest import Backup
from .times import shown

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


def start(host: Host, name: str, target: str) -> str:
    """Replace the copy of this name, and return the report. Needs root. Raises Failure."""
    # A mistyped time must not cost the previous copy.
    moment = times.parse_time(target, host.time())
    policy.choose_backup(losses.survey(host).catalog.backups, moment)
    directory = paths.copy(host, name)
    discard(host, name)
    commands.run(host, "install", "-d", "-m", "700", directory)
    with tempfile.NamedTemporaryFile("r", dir=paths.scratch(host)) as output:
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
        argv += [str(paths.program(host)), "recover", name]
        argv += [moment.isoformat() if moment else "latest"]
        done = host.run(*argv, seconds=None, as_root=True)
        report = output.read().strip()
    if done.status != 0:
        raise Failure(report or "The restore was interrupted. Hint: run it again.")
    return report


def discard(host: Host, name: str) -> None:
    # The unit may not exist.
    host.run("systemctl", "stop", f"postgresql-{name}", seconds=None, as_root=True)
    require_own(paths.copy(host, name))
    # A power cut leaves the files.
    commands.run(host, "rm", "-rf", paths.copy(host, name), seconds=None)


def require_own(directory: Path) -> None:
    if directory.exists() and not {path.name for path in directory.iterdir()} <= OWN_FILES:
        raise Failure(
            f"{directory} has files that no restore has put there. Hint: move that directory away. "
            "If `pg_lsclusters` lists it, use `pg_renamecluster`."
        )


def recover(host: Host, name: str, target: datetime | None) -> str:
    """Restore a backup, replay the log, and leave the server running. Raises Failure."""
    directory = paths.copy(host, name)
    catalog = transfer.repeat(host, lambda: losses.survey(host, is_thorough=True).catalog)
    histories = transfer.repeat(host, lambda: archive.read_histories(host))
    backup, timeline = archive.choose(catalog.backups, histories, target)
    if backup.has_damaged_pages and name != TEST:
        substitute = partial(archive.sound_substitute, host, backup, catalog.backups, histories)
        backup = transfer.repeat(host, substitute)
    require_room(host, directory, backup)
    try:
        download(host, directory, backup, timeline, target)
        replay(host, directory)
    except Failure as failure:
        require_reserve(host, directory)  # After a short write, pgBackRest 2.55 names no cause.
        raise Failure(with_hint(str(failure), name, backup)) from None
    commit = last_commit(messages(host, directory)) or "the end of that backup"
    report = [f"Restored the backup {backup.label}, with the commits up to {commit}."]
    reached = server.sql(
        host, "select pg_walfile_name(pg_current_wal_insert_lsn())", sockets=directory
    )
    if not target and policy.ends_early(timeline, reached, catalog.last_segment):
        report.append(ENDS_AT_GAP)
    if name == TEST:
        require_readable(host, directory)
        return " ".join([*report, "All tables can be read."])
    # After a disaster, a part of the data is better than a refusal.
    if backup.has_damaged_pages:
        report.append("Warning: that backup has damaged pages, and no sound one leads that far.")
    try:
        require_extensions(host, directory)
    except Failure as failure:
        report.append(f"Warning: {failure}.")
    return " ".join(report)


def download(
    host: Host, directory: Path, backup: Backup, timeline: int, target: datetime | None
) -> None:
    """Restore the backup's files. With --delta, another attempt keeps those that have arrived.

    A good link may need several attempts too: pgBackRest 2.55 leaves a file open on an SFTP server
    for each piece of a bundle, until the server refuses to open more.
    """
    until = ["--type=time", f"--target={target}", "--target-action=promote"] if target else []
    options = [
        f"--set={backup.label}",
        *until,
        f"--target-timeline={'current' if timeline == backup.timeline else timeline}",
        "--delta",
        transfer.NO_OWN_RETRY,
        "--archive-mode=off",
        f"--tablespace-map-all={directory}/tablespaces",
        f"--recovery-option=restore_command={paths.replay_script(host)} {directory} %f %p",
        f"--pg1-path={directory}/data",
        f"--spool-path={directory}/spool",
        f"--lock-path={directory}/lock",
    ]

    def arrived() -> int:
        require_reserve(host, directory)
        usage = commands.run(host, "du", "--summarize", "--bytes", directory, seconds=None)
        return int(usage.split()[0])

    host.log(f"Downloading the backup {backup.label}, with {backup.size // MB} MB.")
    transfer.repeat(host, lambda: pgbackrest.run(host, "restore", *options, seconds=None), arrived)


def require_extensions(host: Host, directory: Path) -> None:
    try:
        extensions.judge(host, directory)
    except (Problem, Failure) as objection:
        raise Failure(" ".join(str(objection).split())) from None


def require_readable(host: Host, directory: Path) -> None:
    """Read every table and B-tree index. This changes the copy, so it is only for the test."""
    require_extensions(host, directory)
    # A database may have settings of its own, which override the server's.
    settings = "-c default_transaction_read_only=off -c event_triggers=off"
    settings += " -c statement_timeout=0 -c transaction_timeout=0 -c role=none"
    options = ("--all", "--install-missing", "--on-error-stop", f"--host={directory}")
    connection = f"--maintenance-db=dbname=postgres options='{settings}'"
    # With the status 2, the output names the damage.
    found = commands.run(
        host, host.layout.bin / "pg_amcheck", *options, connection, seconds=None, statuses=(0, 2)
    )
    if found:
        raise Failure(
            'The restored data is damaged. Hint: read "Damaged pages" in '
            f"docs/postgresql-repair.md. {' '.join(found[:500].split())}"
        )


def with_hint(error: str, name: str, backup: Backup) -> str:
    """The hint is first, because keel cuts a check's line."""
    if "Hint:" in error:
        return error
    if "could not access file" in error:
        return f"A library is missing. Hint: add its package to postgresql_packages. {error}"
    if not transfer.DAMAGE.search(error):
        again = f"run `{PROGRAM} test`" if name == TEST else "run the restore again"
        return f"The restore failed. Hint: remove the following cause, and {again}. {error}"
    if name == TEST:
        # A differential backup would rely on the same damaged files.
        return (
            f"The backup or its log is damaged. Hint: run `{PROGRAM} backup --full` "
            f"on the primary, and then `{PROGRAM} test` here. {error}"
        )
    return (
        f"The backup {backup.label} or its log is damaged. "
        f"Hint: give a time before that backup in `{PROGRAM} list`. {error}"
    )


def require_room(host: Host, directory: Path, backup: Backup) -> None:
    # Nobody watches a test, so it leaves more room for the cluster.
    is_test = directory.name == TEST
    needed = backup.size * (2 if is_test else 1) + 1024 * MB
    free = host.disk(directory).free
    if free < needed:
        other = (
            "set postgresql_backup_test_days to 0 for this host" if is_test else "use another host"
        )
        raise Failure(
            f"{NO_ROOM} for a copy: {free // MB} MB are free, and {needed // MB} MB are needed. "
            f"Hint: make room, or {other}."
        )


def require_reserve(host: Host, directory: Path) -> None:
    if host.disk(directory).free < 512 * MB:
        raise Failure(f"{NO_ROOM} for the rest of the copy. Hint: make room.")


def replay(host: Host, directory: Path) -> None:
    """Start the copy's server, and wait until it accepts connections. Raises Failure."""
    data = directory / "data"
    settings = ISOLATED | {
        "data_directory": str(data),
        "hba_file": f"{data}/pg_hba.conf",
        "ident_file": f"{data}/pg_ident.conf",
        "unix_socket_directories": str(directory),
    }
    options = [f"--{name}={value}" for name, value in settings.items()]
    host.log("Replaying the log.")
    is_running = host.launch(
        host.layout.bin / "postgres", "-D", data, *options, log=directory / "log"
    )
    while is_running():
        with contextlib.suppress(FileNotFoundError):
            if "ready" in (data / "postmaster.pid").read_text().split():
                return
        require_reserve(host, directory)
        host.sleep(0.5)
    raise Failure(explain(messages(host, directory)))


def messages(host: Host, directory: Path) -> str:
    return commands.run(host, "tail", "--lines=200", directory / "log")


def last_commit(log: str) -> str | None:
    found = re.search(r"last completed transaction was at log time (\S+ \S+)", log)
    return shown(datetime.fromisoformat(found[1]).timestamp()) if found else None


def explain(log: str) -> str:
    if "recovery ended before configured recovery target was reached" in log:
        return (
            "The archive ends before that time, or has a gap. The last commit within reach is at "
            f"{last_commit(log) or 'the end of the backup'}. Hint: give an earlier time, a time "
            f"after the next backup in `{PROGRAM} list`, or no time for the newest state."
        )
    if "for Tablespace/CREATE" in log:
        return (
            f"A restore cannot replay CREATE TABLESPACE. Hint: run `{PROGRAM} backup` on the "
            "primary, and restore a time after that backup, or a time before that statement."
        )
    errors = re.findall(r"(?:ERROR|FATAL|PANIC): +(.*)", log)
    return f"PostgreSQL could not recover the backup: {'; '.join(errors[-3:]) or log[-500:]}"


def adopt(host: Host, passwords: Mapping[str, str]) -> None:
    """Move the copy to where Patroni expects the database. Raises Failure."""
    directory = paths.copy(host, "copy")
    data = directory / "data"
    if any((data / "pg_tblspc").iterdir()):
        raise Failure(
            "The database has tablespaces, which the playbook cannot place on the hosts. Hint: "
            f"save the copy with `runuser -u postgres -- pg_dumpall -h {directory}`."
        )
    resets = [f"alter system reset {name}" for name in SET_BY_RESTORE]
    server.sql(host, *resets, sockets=directory)
    # The backup has the passwords of the lost hosts. Every new host must know its passwords.
    users = [
        {"name": "postgres", "password": passwords["superuser"]},
        {"name": "replicator", "password": passwords["replication"]},
    ]
    request = {"sockets": str(directory), "users": users, "databases": [], "dry_run": False}
    objects.apply(host, request)
    stop = ("stop", "--mode=fast", "--timeout=3600", "-D", data)
    commands.run(host, host.layout.bin / "pg_ctl", *stop, seconds=None)
    # The copy has archived nothing. Without the history of its timeline in the archive, another
    # restore would give the same number to a different timeline.
    history = max(data.glob("pg_wal/*.history"))
    pgbackrest.run(host, "archive-push", "--no-archive-async", f"--pg1-path={data}", history)
    (data / "postmaster.opts").unlink()  # Patroni would reuse the copy's options.
    state.note_gap(host)
    move_into_place(host, data)


def move_into_place(host: Host, data: Path) -> None:
    """No other host has a database that could report its position, so this one may lead alone."""
    consent = host.layout.data.with_suffix(".promote")
    consent.touch()
    try:
        data.rename(host.layout.data)
    except OSError:
        consent.unlink()  # It must not apply to the database that is in the way.
        raise
    # Another file system may hang, as a repository on NFS can.
    commands.run(host, "sync", "--file-system", host.layout.data, seconds=None)
