"""Gives `postgres` and `replicator` the passwords of Patroni's file, if this host is the primary.

Arguments: how many seconds to wait for a primary, and `--dry-run` to change nothing.
On the primary, the output is the line `primary`, and a line for each change.

Invariants:
* The change needs neither a password nor a standby, because a wrong password locks the standbys
  out. So it uses the local socket, and its commit waits only for this host's disk.
* The server gets only the hashes, and does not log them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from keel_postgresql import patroni, sql
from keel_postgresql.host import Failure, Host, Session, SqlError
from keel_postgresql.setup.objects import is_hash_of

SETTINGS = (*sql.UNLOGGED, "synchronous_commit=local", "default_transaction_read_only=off")
ACCOUNT = """
select rolpassword, rolcanlogin and rolreplication and (rolvaliduntil < now()) is not true
from pg_authid where rolname = %s
"""
RIGHTS = "login replication valid until 'infinity'"


def correct(host: Host, session: Session, account: patroni.Account, *, dry_run: bool) -> None:
    # There is no row in a new database, in which Patroni is about to create the user.
    for stored, is_admitted in session.query(ACCOUNT, account.user):
        if is_admitted and is_hash_of(stored, account.password):
            return
        if not dry_run:
            # The server gets only the hash.
            hashed = session.hash_password(account.user, account.password)
            session.query(f"alter user {sql.identifier(account.user)} {RIGHTS} password %s", hashed)
        host.say(f"new password for {account.user}")


def correct_if_primary(host: Host, config: patroni.Config, *, dry_run: bool) -> bool:
    # The local socket needs no password.
    address = {"host": str(host.layout.sockets), "user": "postgres", "dbname": "postgres"}
    # A server that is down is no primary. The playbook's next wait reports that host.
    with (
        suppress(SqlError),
        host.connect(seconds=20, options=sql.options(SETTINGS), **address) as session,
    ):
        if session.query("select pg_is_in_recovery()")[0][0]:
            return False
        host.say("primary")
        try:
            for account in (config.superuser, config.replicator):
                correct(host, session, account, dry_run=dry_run)
        except SqlError as error:
            raise Failure(
                f"The passwords of postgres and replicator cannot be set: {error}\n"
                "Hint: run the playbook again."
            ) from None
        return True
    return False


def has_other_leader(host: Host, config: patroni.Config) -> bool:
    return patroni.leader_among(patroni.members(host, config)) not in (None, config.name)


def main(host: Host, arguments: Sequence[str]) -> int:
    host.become_postgres()
    config = patroni.read_config(host)
    deadline = host.monotonic() + int(arguments[0])
    while not correct_if_primary(host, config, dry_run="--dry-run" in arguments):
        if host.monotonic() >= deadline or has_other_leader(host, config):
            break
        host.sleep(1)
    return 0
