"""Prints PostgreSQL's objections to the lines of pg_hba.conf on standard input.

Arguments: the directory with PostgreSQL's programs, and the value of the setting `ssl`.

With an invalid rule, no host's server would start again. Only a server can check the rules, so
this program makes a temporary one.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from keel_postgresql.host import Failure, Host

# In single-user mode, a statement ends with its line.
QUERY = (
    "copy (select format('Rule %s: %s.', line_number, coalesce(error, 'invalid'))"
    " from pg_hba_file_rules where error is not null or type is null) to '{file}'\n"
)


def require(host: Host, *argv: str | Path, stdin: str = "") -> None:
    done = host.run(*argv, stdin=stdin)
    if done.status != 0:
        raise Failure(f"The access rules cannot be checked: {done.errors.strip()}")


def main(host: Host, arguments: Sequence[str]) -> int:
    programs, ssl = host.layout.path(arguments[0]), arguments[1]
    rules = host.read_input()
    host.become_postgres()
    with tempfile.TemporaryDirectory() as data:
        objections = Path(data, "objections")
        require(host, programs / "initdb", "--no-sync", "--auth=reject", "--wal-segsize=1", data)
        Path(data, "pg_hba.conf").write_text(f"{rules}\n")
        settings = (f"--ssl={ssl}", "--exit_on_error=on", "--log_min_messages=fatal")
        server = (programs / "postgres", "--single", "-D", data, *settings)
        require(host, *server, stdin=QUERY.format(file=objections))
        for line in objections.read_text().splitlines():
            host.say(line)
    return 0
