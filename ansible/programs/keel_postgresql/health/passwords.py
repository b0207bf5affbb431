"""Checks that this host's server accepts the passwords in Patroni's configuration.

Open connections outlive a change of a password, so nothing else fails until the next reconnection
of a standby, or the next failover.
"""

from __future__ import annotations

import re

from keel_postgresql import patroni, sql
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.plugin import CRITICAL, Problem

REFUSAL = re.compile("authentication failed|not permitted to log in|permission denied|pg_hba.conf")


def check(host: Host) -> str:
    config = patroni.read_config(host)
    for account, kind, consequence in (
        (config.replicator, "true", "commits stop when the standbys connect again"),
        (config.superuser, "database", "no failover is possible"),
    ):
        try:
            with sql.connect_to(host, config.address, account, replication=kind):
                pass
        except SqlError as error:
            if sql.is_down(error):
                return (
                    "No password is in use, because PostgreSQL accepts no connections on this host"
                )
            if not REFUSAL.search(str(error)):
                raise Failure(f"The passwords cannot be tried: {error}") from None
            raise Problem(
                CRITICAL,
                f"PostgreSQL refuses Patroni's login as {account.user}, so {consequence}",
                "run the playbook `postgresql`, which sets the password again. After an interrupted"
                " run with keel_postgresql_new_passwords, repeat that run",
            ) from None
    return "PostgreSQL accepts Patroni's passwords"
