"""Backs up and restores the database of the playbook keel.cluster.postgresql, with pgBackRest."""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Callable

from . import backups, checks, host, policy, restore, settings
from .host import CONFIG, DAY, MB, PROGRAM, Failure, say

NEED_ROOT = ("configure", "restore", "test")


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    add = top.add_subparsers(dest="command", metavar="COMMAND", required=True).add_parser
    add("list", help="list the backups")
    backup = add("backup", help="make a backup, on the primary")
    backup.add_argument("--full", action="store_true", help="rely on no earlier backup")
    for command in (backup, add("test", help="restore the newest backup for a test")):
        command.add_argument("--if-due", action="store_true", help="as the timer does")
    # The other commands are for the playbooks, the units and the checks.
    add("configure").add_argument("--dry-run", action="store_true")
    add("check").add_argument("name", choices=checks.CHECKS)
    add("restore").add_argument("time")
    recover = add("recover")
    recover.add_argument("name", choices=("copy", restore.TEST))
    recover.add_argument("time")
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
        say(f"{host.shown(one.stop + 1)}  {one.size // MB:>7} MB  {one.label}")
    say(backups.summary(found))


def backup(arguments: argparse.Namespace) -> None:
    backups.tend(at_once=not arguments.if_due, force=not arguments.if_due, full=arguments.full)


def recover(arguments: argparse.Namespace) -> None:
    say(restore.recover(arguments.name, policy.parse_time(arguments.time, time.time())))


def restore_for_test(arguments: argparse.Namespace) -> None:
    last, days = host.load("test.json"), checks.days_between_tests()
    is_recent = last.get("state") == checks.OK and 0 <= time.time() - last["time"] < days * DAY
    if arguments.if_due and (is_recent or days == 0 or not backups.Known.load().newest_start):
        return
    say("Restoring the newest backup for a test.")
    try:
        try:
            text = restore.start(restore.TEST, "latest")
        finally:
            restore.discard(restore.TEST)
        state = checks.CRITICAL if restore.ENDS_AT_GAP in text else checks.OK
    except Failure as failure:
        text = " ".join(str(failure).split())
        state = checks.WARNING if text.startswith(restore.NO_ROOM) else checks.CRITICAL
    host.become_postgres()
    host.store("test.json", {"time": time.time(), "state": state, "text": text})
    if state != checks.OK:
        raise Failure(text)
    say(text)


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
    "test": restore_for_test,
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
    if os.getuid() != 0 and arguments.command != "recover":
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
