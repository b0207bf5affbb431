"""Backs up and restores the database of the playbook keel.cluster.postgresql, with pgBackRest."""

from __future__ import annotations

import argparse
import json
from collections.abc import Callable
from pathlib import Path

from keel_postgresql import plugin
from keel_postgresql.host import MB, Failure, Host

from . import (
    backups,
    checks,
    examinations,
    losses,
    paths,
    restore,
    server,
    settings,
    times,
    transfer,
)
from .paths import PROGRAM
from .times import shown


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


def configure(host: Host, arguments: argparse.Namespace) -> None:
    differs = settings.configure(host, json.loads(host.read_input()), dry_run=arguments.dry_run)
    host.say("changed" if differs else "unchanged")


def begin(host: Host, _: argparse.Namespace) -> None:
    if server.primary_segment(host):
        # An unchanged configuration is not tried again, and its mount may have gone since.
        settings.require_mounted(host, settings.local_path(paths.config(host).read_text()))
        backups.initialize(host)
        backups.tend(host, at_once=True)


def summary(host: Host, _: argparse.Namespace) -> None:
    backups.tend(host, at_once=True)
    host.say(backups.summary(host, losses.survey(host).catalog.backups))


def list_backups(host: Host, _: argparse.Namespace) -> None:
    found = losses.survey(host)
    for one in found.catalog.backups:
        remark = "  (damaged pages)" if one.has_damaged_pages else ""
        host.say(f"{shown(one.stop + 1)}  {one.size // MB:>7} MB  {one.label}{remark}")
    for label in found.missing:
        host.say(f"Lost: {label}")
    host.say(backups.summary(host, found.catalog.backups))


def backup(host: Host, arguments: argparse.Namespace) -> None:
    backups.tend(
        host, at_once=not arguments.if_due, force=not arguments.if_due, full=arguments.full
    )
    if not arguments.if_due:
        checks.damaged_pages(host)


def recover(host: Host, arguments: argparse.Namespace) -> None:
    host.say(restore.recover(host, arguments.name, times.parse_time(arguments.time, host.time())))


def fetch(host: Host, arguments: argparse.Namespace) -> None:
    try:
        transfer.fetch(host, arguments.name, arguments.destination)
    except Failure as failure:
        # The restore reads its errors from the server's log.
        raise Failure(f"ERROR: {failure}") from None


def restore_for_test(host: Host, arguments: argparse.Namespace) -> None:
    examinations.restore_for_test(host, if_due=arguments.if_due)


def verify(host: Host, arguments: argparse.Namespace) -> None:
    examinations.verify_repository(host, if_due=arguments.if_due)


COMMANDS: dict[str, Callable[[Host, argparse.Namespace], None]] = {
    "list": list_backups,
    "backup": backup,
    "test": restore_for_test,
    "verify": verify,
    "fetch": fetch,
    "configure": configure,
    "restore": lambda host, arguments: host.say(restore.start(host, "copy", arguments.time)),
    "recover": recover,
    "begin": begin,
    "summary": summary,
    "flush": lambda host, _: backups.flush(host),
    "adopt": lambda host, _: restore.adopt(host, json.loads(host.read_input())),
}


def run(host: Host, given: argparse.Namespace) -> None:
    """Raises Failure."""
    try:
        COMMANDS[given.command](host, given)
    except plugin.Problem as problem:
        raise Failure(str(problem)) from None
