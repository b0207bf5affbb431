"""Checks that a commit through the local port could complete.

The check connects as an application does, but commits nothing: a commit that waits would keep its
connection after the check has ended, and an idle database would archive a segment every minute.
"""

from __future__ import annotations

from keel_postgresql.host import Host, Session, SqlError
from keel_postgresql.patroni import PATRONICTL
from keel_postgresql.plugin import CRITICAL, Problem

SETTINGS = (
    "select current_setting('synchronous_standby_names'), current_setting('synchronous_commit')"
)
CONFIRMED = """select flush_lsn from pg_stat_replication
    where sync_state in ('quorum', 'sync') and state = 'streaming'"""
WAITING = """select pid, query_start from pg_stat_activity
    where wait_event = 'SyncRep' and query_start < now() - interval '10 s'"""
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
    if level not in ("on", "remote_apply"):
        raise Problem(
            CRITICAL,
            "Commits do not wait for the disk of a standby, so a failure can lose them",
            "undo the change of synchronous_commit, with ALTER SYSTEM or"
            f" `{PATRONICTL} edit-config`",
        )


def require_confirmations(session: Session) -> None:
    if not session.query(CONFIRMED):
        raise Problem(
            CRITICAL,
            "Commits wait, because no standby can confirm them",
            "run `keel mesh checks postgresql-standbys`",
        )
    if session.query(WAITING):
        raise Problem(
            CRITICAL,
            "A commit has waited over 10 s for a standby",
            "run `journalctl -u patroni` on the standbys",
        )


def all_in_use() -> Problem:
    hint = "run `ps -wwfu postgres` on the primary to see the clients"
    return Problem(CRITICAL, "All connections are in use", hint)


def check(host: Host, port: str) -> str:
    # While HAProxy is stopped, any local user can take its port, and ask for the password in clear
    # text.
    address = {"host": "localhost", "port": port, "require_auth": "scram-sha-256"}
    try:
        with host.connect(seconds=10, user="postgres", **address) as session:
            require_safe_settings(session)
            require_confirmations(session)
            if session.query(FREE_CONNECTIONS)[0][0] <= 0:
                raise all_in_use()
    except SqlError:
        raise Problem(
            CRITICAL,
            "The local port leads to no primary that accepts a connection",
            "run `keel mesh checks postgresql-primary` and `systemctl status postgresql-port`",
        ) from None
    return "Commits can complete"
