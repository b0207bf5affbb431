"""Backs up and restores the database of the playbook keel.cluster.postgresql, with pgBackRest."""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

from . import backups, checks, examinations, host, restore, settings, times, transfer
from .host import CONFIG, MB, PROGRAM, Failure, say

NEED_ROOT = ("configure", "restore", "test")


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    add = top.add_subparsers(dest="command", metavar="COMMAND", required=True).add_parser
    add("list", help="list the backups")
    backup = add("backup", help="make a backup, on the primary")
    backup.add_argument("--full", action="store_true", help="rely on no earlier backup")
    test = add("test", help="restore the newest backup for a test")
    verify = add("verify", help="read every backup and all log in the repository")
    for command in (backup, test, verify):
        command.add_argument("--if-due", action="store_true", help="as the timer does")
    # The other commands are for the playbooks, the units and the checks.
    add("configure").add_argument("--dry-run", action="store_true")
    add("check").add_argument("name", choices=checks.CHECKS)
    add("restore").add_argument("time")
    recover = add("recover")
    recover.add_argument("name", choices=("copy", restore.TEST))
    recover.add_argument("time")
    fetch = add("fetch")
    fetch.add_argument("name")
    fetch.add_argument("destination", type=Path)
    for name in ("begin", "summary", "flush", "adopt"):
        add(name)
    return top


def configure(arguments: argparse.Namespace) -> None:
    differs = settings.configure(json.load(sys.stdin), dry_run=arguments.dry_run)
    say("changed" if differs else "unchanged")


def begin(_: argparse.Namespace) -> None:
    if host.primary_segment():
        # An unchanged configuration is not tried again, and its mount may have gone since.
        settings.require_mounted(settings.local_path(CONFIG.read_text()))
        backups.initialize()
        backups.tend(at_once=True)


def summary(_: argparse.Namespace) -> None:
    backups.tend(at_once=True)
    say(backups.summary(host.catalog().backups))


def list_backups(_: argparse.Namespace) -> None:
    found = host.catalog().backups
    for one in found:
        remark = "  (damaged pages)" if one.has_damaged_pages else ""
        say(f"{host.shown(one.stop + 1)}  {one.size // MB:>7} MB  {one.label}{remark}")
    say(backups.summary(found))


def backup(arguments: argparse.Namespace) -> None:
    backups.tend(at_once=not arguments.if_due, force=not arguments.if_due, full=arguments.full)
    if not arguments.if_due:
        state, text = checks.CHECKS["pages"](time.time())
        if state != checks.OK:
            raise Failure(text)


def recover(arguments: argparse.Namespace) -> None:
    say(restore.recover(arguments.name, times.parse_time(arguments.time, time.time())))


def fetch(arguments: argparse.Namespace) -> None:
    try:
        transfer.fetch(arguments.name, arguments.destination)
    except Failure as failure:
        # The restore reads its errors from the server's log.
        raise Failure(f"ERROR: {failure}") from None


def check(arguments: argparse.Namespace) -> None:
    try:
        state, text = checks.CHECKS[arguments.name](time.time())
    except (Failure, OSError) as failure:
        state, text = checks.UNKNOWN, str(failure)
    say(text)
    sys.exit(state)


COMMANDS: dict[str, Callable[[argparse.Namespace], None]] = {
    "list": list_backups,
    "backup": backup,
    "test": lambda arguments: examinations.restore_for_test(if_due=arguments.if_due),
    "verify": lambda arguments: examinations.verify_repository(if_due=arguments.if_due),
    "fetch": fetch,
    "configure": configure,
    "check": check,
    "restore": lambda arguments: say(restore.start("copy", arguments.time)),
    "recover": recover,
    "begin": begin,
    "summary": summary,
    "flush": lambda _: backups.flush(),
    "adopt": lambda _: restore.adopt(json.load(sys.stdin)),
}


def main() -> str | None:
    """Run a command, and return the text of its failure."""
    arguments = parser().parse_args()
    os.umask(0o022)
    if os.getuid() != 0 and arguments.command not in ("recover", "fetch"):
        return f"{PROGRAM} must run as root."
    if arguments.command != "configure" and not CONFIG.exists():
        return (
            "This host has no repository for backups. Hint: set postgresql_backup_repository, and "
            "run the playbook keel.cluster.postgresql."
        )
    if arguments.command not in NEED_ROOT:
        host.become_postgres()
    try:
        COMMANDS[arguments.command](arguments)
    except (Failure, OSError) as failure:
        return str(failure)
    except KeyboardInterrupt:
        return "Interrupted. Hint: run the command again."
    return None
