"""Chooses the advice for an error of PostgreSQL's programs."""

from __future__ import annotations

import re

from keel_postgresql import sql

HINTS = {
    "is not available": "add the extension's package to postgresql_packages, and run the playbook",
    "locale name": "add locales-all to postgresql_packages, and run the playbook",
    'ERROR:  role "': "create that user, or give --users the output of `pg_dumpall --roles-only`",
    "unsupported version": "make the dump with a pg_dump that is not newer than this cluster",
    "version mismatch": "use a cluster whose PostgreSQL is at least as new as that server's",
    "end of file": "the dump is incomplete, so copy or make it again",
    'tablespace "': "make the dump with `pg_dump --format custom`, whose tablespaces are ignored",
    'ERROR:  collation "': "add locales-all to postgresql_packages, and run the playbook",
    "permission denied for": "connect as a superuser, or as a member of pg_read_all_data",
    "row-level security": "connect as a superuser, or as a user with BYPASSRLS",
    'at or near "system_user"': "make the dump with `pg_dump --quote-all-identifiers`",
    'ERROR:  relation "': "dump the whole database, without --clean and --data-only",
}
"""The advice for a text in a program's error."""
NOT_ON_PATH = re.compile(
    r'ERROR:  (?:(?:relation|type|text search \w+) "[^".]+"|function [^.(]+\(.*\)|operator)'
    " does not exist"
)
"""A restore searches no schema of the database, so only a name with its schema is found."""
FUNCTION = re.compile(
    r'^(?:CONTEXT:  )?(?:SQL function "(?P<name>.+)" |PL/pgSQL function (?P<signature>.+\)) line )',
    re.MULTILINE,
)
"""The innermost function comes first in an error's context."""


def hint_for(errors: str) -> str:
    """Return a line of advice, or an empty text."""
    missing = NOT_ON_PATH.search(errors)
    if missing and (found := FUNCTION.search(errors, missing.end())):
        function = found["signature"] or sql.identifier(found["name"])
        return (
            f"Hint: the function {function} names an object without its schema. In the old "
            f"database, run `alter function {function} set search_path from current;`. "
            "Then dump or import that database again."
        )
    return next((f"Hint: {hint}." for text, hint in HINTS.items() if text in errors), "")
