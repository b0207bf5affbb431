"""Starts keel-postgresql-backup. The checks and the timer run every minute, so they load only their
own modules. cli.py has all other commands."""

from __future__ import annotations

import os
from collections.abc import Sequence

from keel_postgresql import plugin
from keel_postgresql.host import Failure, Host

from . import paths
from .checks import CHECKS
from .paths import PROGRAM

NEED_ROOT = ("configure", "restore", "test")


def prepare(host: Host, command: str) -> None:
    """Check the user and the configuration, and give up unneeded rights. Raises Failure."""
    os.umask(0o022)
    if not host.is_root() and command not in ("recover", "fetch"):
        raise Failure(f"{PROGRAM} must run as root.")
    if command != "configure" and not paths.config(host).exists():
        raise Failure(
            "This host has no repository for backups. Hint: set postgresql_backup_repository, and "
            "run the playbook keel.cluster.postgresql."
        )
    if command not in NEED_ROOT:
        host.become_postgres()


def main(host: Host, arguments: Sequence[str]) -> int:
    """Run a command, and return its exit status. Raises Failure."""
    match list(arguments):
        case ["check", name] if name in CHECKS:
            prepare(host, "check")
            return plugin.report(host, lambda: CHECKS[name](host))
        case ["backup", "--if-due"]:
            from . import backups

            prepare(host, "backup")
            backups.tend(host, at_once=False)
        case _:
            from . import cli

            given = cli.parser().parse_args(arguments)
            prepare(host, given.command)
            cli.run(host, given)
    return 0
