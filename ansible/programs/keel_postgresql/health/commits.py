"""Checks that a commit through the local port could complete.

The check connects as an application does, but commits nothing: a commit that waits would keep its
connection after the check has ended, and an idle database would archive a segment every minute.
"""

from __future__ import annotations

from keel_postgresql.host import Host, Session, SqlError
from keel_postgresql.patroni import PATRONICTL
from keel_postgresql.plugin import CRITICAL, WARNING, Problem
from keel_postgresql.sql import ONLY_SCRAM

SETTINGS = (
    "select current_setting('synchronous_standby_names'), current_setting('synchronous_commit')"
)
CONFIRMED = """select application_name, flush_lsn from pg_stat_replication
    where sync_state in ('quorum', 'sync') and state = 'streaming'
        and not starts_with(current_setting('synchronous_standby_names'), 'ANY 99 ')"""
"""With the hosts' default for that setting, every client has the state, and none can confirm."""
# A procedure makes many commits within one statement, so only the transaction identifies a commit.
WAITING = "select pid, backend_xid, query_start from pg_stat_activity where wait_event = 'SyncRep'"
DATABASE_LEVELS = """select quote_ident(datname), lower(split_part(setting, '=', 2))
    from pg_db_role_setting join pg_database on setdatabase = pg_database.oid,
        unnest(setconfig) as setting
    where setrole = 0 and starts_with(setting, 'synchronous_commit=') order by 1"""
SAFE_LEVELS = ("on", "true", "yes", "1", "remote_apply")
WAIT_SECONDS = 10
FREE_CONNECTIONS = """
    select current_setting('max_connections')::int
        - current_setting('superuser_reserved_connections')::int - (count(*) - 1)
    from pg_stat_activity where backend_type = 'client backend'"""


def require_safe_settings(session: Session) -> None:
    ((standbys, level),) = session.query(SETTINGS)
    if not standbys:
        raise Problem(
            CRITICAL,
            "Commits need no standby, so a failure can lose them",
            "undo any ALTER SYSTEM for synchronous_standby_names, and run the playbook"
            " `postgresql`",
        )
    if level not in SAFE_LEVELS:
        raise Problem(
            CRITICAL,
            "Commits do not wait for the disk of a standby, so a failure can lose them",
            "undo the change of synchronous_commit, with ALTER SYSTEM or"
            f" `{PATRONICTL} edit-config`",
        )


def require_confirmations(host: Host, session: Session) -> None:
    """The server does not say since when a commit waits, and its statement may have run for hours.

    So the check watches the commits that wait now.
    """
    confirmed = set(session.query(CONFIRMED))
    if not confirmed:
        raise Problem(
            CRITICAL,
            "Commits wait, because no standby can confirm them",
            "run `keel mesh checks postgresql-standbys`",
        )
    deadline = host.monotonic() + WAIT_SECONDS
    waiting = set(session.query(WAITING))
    while waiting and host.monotonic() < deadline:
        host.sleep(1)
        waiting &= set(session.query(WAITING))
    if not waiting:
        return
    text = f"A commit has waited over {WAIT_SECONDS} s for a standby"
    if set(session.query(CONFIRMED)) - confirmed:
        hint = "wait for the end of a large write, or give the standbys a faster link"
        raise Problem(WARNING, f"{text}, which still receives earlier log", hint)
    raise Problem(CRITICAL, text, "run `journalctl -u patroni` on the standbys")


def require_safe_databases(session: Session) -> None:
    unsafe = (name for name, level in session.query(DATABASE_LEVELS) if level not in SAFE_LEVELS)
    if name := next(unsafe, None):
        raise Problem(
            WARNING,
            f"Commits in the database {name} do not wait for a standby, so a failure can lose them",
            f"in psql, run `alter database {name} reset synchronous_commit;`",
        )


def all_in_use() -> Problem:
    hint = "run `ps -wwfu postgres` on the primary to see the clients"
    return Problem(CRITICAL, "All connections are in use", hint)


def check(host: Host, port: str) -> str:
    address = {"host": "localhost", "port": port, **ONLY_SCRAM}
    try:
        with host.connect(seconds=10, user="postgres", **address) as session:
            require_safe_settings(session)
            require_confirmations(host, session)
            if session.query(FREE_CONNECTIONS)[0][0] <= 0:
                raise all_in_use()
            require_safe_databases(session)
    except SqlError as error:
        if "too many clients" in str(error):
            raise all_in_use() from None
        raise Problem(
            CRITICAL,
            "The local port leads to no primary that accepts a connection",
            "run `keel mesh checks postgresql-primary` and `systemctl status postgresql-port`",
        ) from None
    return "Commits can complete"
