"""Copies users from the output of `pg_dumpall --roles-only`.

Invariants:
* A user that exists keeps its password and its attributes. The file also has the other server's
  `postgres`, whose password would lock Patroni out.
* All users are created in one transaction, on a connection that logs nothing.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from keel_postgresql.host import MB, Failure, Host, Session

from .dump import NAME, unquoted

MAX_BYTES = 16 * MB
OWN_USERS = ("postgres", "replicator")
TOKEN = re.compile(r"""(?P<ignored>--.*|\\.*)|'[^']*'|"[^"]*"|[^-\\'";]+|.""")
ABOUT_ROLE = re.compile(rf"(CREATE|ALTER|COMMENT ON) ROLE ({NAME})")
# The grantor may lack that right in this cluster.
MEMBERSHIP = re.compile(rf"(GRANT ({NAME}) TO ({NAME}).*?)(?: GRANTED BY {NAME})?")


def statements(script: str) -> Iterator[str]:
    parts: list[str] = []
    for token in TOKEN.finditer(script):
        if token[0] == ";":
            yield "".join(parts).strip()
            parts.clear()
        elif not token["ignored"]:
            parts.append(token[0])


def names(script: str) -> set[str]:
    """Return the users in the file. Raises Failure."""
    if "-- PostgreSQL database cluster dump complete" not in script or "\n\\connect " in script:
        raise Failure(
            "The file with the users is incomplete, or has more than users. "
            "Hint: make it with `pg_dumpall --roles-only`."
        )
    matches = map(ABOUT_ROLE.match, statements(script))
    return {unquoted(found[2]) for found in matches if found and found[1] == "CREATE"}


def statements_for(script: str, new: Collection[str]) -> Iterator[str]:
    for statement in statements(script):
        if (found := ABOUT_ROLE.match(statement)) and unquoted(found[2]) in new:
            yield statement
        elif found := MEMBERSHIP.fullmatch(statement):
            group, member = unquoted(found[2]), unquoted(found[3])
            if member not in OWN_USERS and (group in new or member in new):
                yield found[1]


def create(host: Host, session: Session, script: str) -> None:
    wanted = names(script) - set(OWN_USERS)
    new = wanted - {name for (name,) in session.query("select rolname from pg_authid")}
    if new:
        session.query(";\n".join(statements_for(script, new)))
        host.say(f"New users: {', '.join(sorted(new))}.")
    if wanted - new:
        host.say(f"These users exist, and stay as they are: {', '.join(sorted(wanted - new))}.")
    without_scram = session.query(
        "select rolname from pg_authid where rolcanlogin and coalesce(rolpassword, '') !~ '^SCRAM'"
    )
    if locked_out := wanted & {name for (name,) in without_scram}:
        host.say(
            "Warning: these users have no password or only an md5 hash, so the default rules "
            f"refuse them: {', '.join(sorted(locked_out))}. Hint: add them to postgresql_users."
        )
