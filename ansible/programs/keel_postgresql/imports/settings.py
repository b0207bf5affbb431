"""The settings that a database and its users bring along."""

from __future__ import annotations

import re

from keel_postgresql import sql
from keel_postgresql.host import Host, Session

from .dump import NAME

# The setting of an extension has a dot in its name, and every version accepts it.
ASSIGNMENT = re.compile(
    rf'^ALTER (?:ROLE|DATABASE|ROLE {NAME} IN DATABASE) {NAME} SET "?(\w+)"? TO .*;$', re.MULTILINE
)
SETTINGS = """
    select rolname, setdatabase <> 0, unnest(setconfig)
    from pg_db_role_setting left join pg_authid on setrole = pg_authid.oid
    where setdatabase in (0, (select oid from pg_database where datname = %s)) order by 1, 2, 3
"""
ON = ("on", "true", "yes", "1")
DURABLE = (*ON, "remote_apply")


def without_unknown(host: Host, session: Session, script: str) -> str:
    """Return a script of pg_dump or pg_dumpall without the settings that this version lacks."""
    unknown = [
        name
        for name in sorted(set(ASSIGNMENT.findall(script)))
        if session.query("select where current_setting(%s, true) is null", name)
    ]
    for name in unknown:
        host.say(
            f"Warning: version {host.layout.version} lacks the setting {name}, which is left out."
        )
    return ASSIGNMENT.sub(lambda found: "" if found[1] in unknown else found[0], script)


def warn(host: Host, session: Session, database: str) -> None:
    """Name the settings with which the database takes no writes, or can lose them."""
    for user, is_for_database, setting in session.query(SETTINGS, database):
        name, _, value = setting.lower().partition("=")
        if name == "default_transaction_read_only" and value in ON and is_for_database and not user:
            problem = "the database is read-only, as it was on the old server"
        elif name == "synchronous_commit" and value not in DURABLE:
            subject = f"the user {user}" if user else "the database"
            problem = f"{subject} has {name} = {value}, so a failover can lose its commits"
        else:
            continue
        scope = scope_of(user, database if is_for_database else None)
        host.say(f"Warning: {problem}. Hint: in psql, run `alter {scope} reset {name};`.")


def scope_of(user: str | None, database: str | None) -> str:
    """Return the words after ALTER that select a setting. None stands for all."""
    if not user:
        return f"database {sql.identifier(database)}" if database else "role all"
    where = f" in database {sql.identifier(database)}" if database else ""
    return f"role {sql.identifier(user)}{where}"
