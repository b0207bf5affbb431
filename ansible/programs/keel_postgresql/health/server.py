"""The checks that look at one server.

commits PORT      a commit through the local port could complete
passwords         the server accepts the passwords in Patroni's configuration
slots [--drop]    no replication slot on this host has exceeded its limit
disk              the data's file system has room, and no data there waits for the operator
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from keel_postgresql import plugin, sql
from keel_postgresql.health import commits, passwords
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.layout import KEPT_DATA
from keel_postgresql.plugin import CRITICAL, OK, WARNING, Problem
from keel_postgresql.repair import slots

CHECK_DISK = "/usr/lib/nagios/plugins/check_disk"


def check_slots(host: Host, option: str = "") -> str:
    try:
        with sql.connect_here(host) as session:
            if option == "--drop":
                slots.drop_lost(session)
            names = ", ".join(slots.find_lost(session))
    except SqlError as error:
        if sql.is_down(error):
            return "No slot is in use, because PostgreSQL accepts no connections on this host"
        raise Failure(f"The slots cannot be read: {error}") from None
    if names:
        raise Problem(
            WARNING,
            f"The slot for {names} keeps no log, so a short outage can break that standby",
            "wait a minute, or run `/etc/keel/checks.d/postgresql-slots --drop`",
        )
    return "No slot has exceeded its limit"


def check_disk(host: Host) -> str:
    if not host.layout.data.exists():
        raise Problem(
            CRITICAL,
            f"{host.layout.data} does not exist",
            "mount its disk. If the data is lost, Patroni copies it once there is a primary",
        )
    limits = ("-w", "20%", "-c", "10%", "-W", "20%", "-K", "10%")
    done = host.run(CHECK_DISK, *limits, "-p", host.layout.data, seconds=20)
    text = (done.output + done.errors).partition(";")[0]
    if done.status != OK:
        raise Problem(
            done.status,
            text,
            "run `du -h -d 3 /var/lib/postgresql`. Free other space or enlarge the disk, and keep"
            " all files in pg_wal",
        )
    if kept := sorted(host.layout.old_data.glob(f"*/{KEPT_DATA}")):
        raise Problem(
            WARNING,
            f"{kept[0]} may have commits that the primary lacks",
            'save them, and then delete that directory. See "Commits that a forced promotion has'
            ' left behind" in docs/postgresql-repair.md',
        )
    return text


CHECKS: dict[str, Callable[..., str]] = {
    "commits": commits.check,
    "passwords": passwords.check,
    "slots": check_slots,
    "disk": check_disk,
}


def main(host: Host, arguments: Sequence[str]) -> int:
    host.become_postgres()
    return plugin.report(host, lambda: CHECKS[arguments[0]](host, *arguments[1:]))
