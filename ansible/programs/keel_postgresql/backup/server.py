"""What this host's PostgreSQL says about its log and its archiver."""

from __future__ import annotations

from pathlib import Path

from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.sql import connect_here

from . import paths, policy, state
from .commands import first_error

NEEDS_RESTART = (
    "PostgreSQL archives no log until it has restarted. "
    "Hint: run the playbook keel.cluster.postgresql_update."
)
NEEDS_STANDBY = (
    "A new primary archives no log until a standby streams from it. "
    "Hint: run `keel mesh checks postgresql-standbys`. Until then, `pg_dumpall` can save the data."
)


def sql(host: Host, *statements: str, sockets: Path | None = None) -> str:
    """Run the statements, and return the last one's value, or an empty text. Raises Failure."""
    try:
        with connect_here(host, sockets=sockets) as session:
            results = [session.query(statement) for statement in statements]
    except SqlError as error:
        raise Failure(f"A query failed: {first_error(str(error))}") from None
    rows = results[-1]
    return str(rows[0][0]) if rows else ""


def primary_segment(host: Host) -> str | None:
    """Return the segment that this host writes, or None unless it runs as the primary."""
    layout = host.layout
    if (layout.data / "standby.signal").exists() or not (layout.sockets / ".s.PGSQL.5432").exists():
        return None
    query = "select pg_walfile_name(pg_current_wal_lsn()) where not pg_is_in_recovery()"
    return sql(host, query) or None


def own_history(host: Host, segment: str) -> list[policy.Fork]:
    if int(segment[:8], 16) == 1:
        return []
    return policy.parse_history((host.layout.wal / f"{segment[:8]}.history").read_text())


def archives(host: Host) -> bool:
    return sql(host, "show archive_mode") != "off"


def waiting_files(host: Host) -> dict[str, float]:
    """Return the files that PostgreSQL has yet to archive, and since when each has waited."""
    found = {}
    for path in host.layout.wal.glob("archive_status/*.ready"):
        if since := state.modified(path):
            found[path.stem] = since
    return found


def awaits_standby(host: Host) -> bool:
    """Return whether pgbackrest-push holds back this host's timeline."""
    if not any(name.endswith(".history") for name in waiting_files(host)):
        return False
    query = "select 1 from pg_stat_replication where state = 'streaming' and replay_lsn is not null"
    return not sql(host, query)


def archive_error(host: Host) -> str:
    """Return why the last attempt to archive has failed, or an empty text."""
    try:
        return first_error(paths.failed(host).read_text(errors="replace"))
    except FileNotFoundError:
        return ""
