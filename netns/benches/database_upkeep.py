"""Measures what updates and backups cost an application of PostgreSQL.

The three hosts and the SFTP repository are connected by the link of the part `failover`.
"""

from __future__ import annotations

import re
import statistics
import time
from collections.abc import Iterator

from netns.benches import database, failover, rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import SHORT, Report, measure_link
from netns.steps import (
    etcdoptions,
    mesh,
    postgresql,
    postgresql_backup as backup,
    postgresql_maintenance as maintenance,
)
from netns.steps.laptop import Laptop
from netns.steps.postgresql import AS_POSTGRES, LOCAL_PORT

A, B, C, STORE = MACHINES = names(4)
HOSTS = (A, B, C)
PAUSE_GOAL_SECONDS = 5.0
LOSS_GOAL_SECONDS = 60.0
RATE_GOAL = 0.9
# Without --skip-some-updates, the clients would only wait for each other's locks.
PGBENCH = ["pgbench", "--client=16", "--time=20", "--skip-some-updates", "--no-vacuum"]
BEFORE_UPLOAD_SECONDS = 4.0


def measure(lab: Lab, rounds: int, out: Say) -> Iterator[Row]:
    """The rates come last, because their rounds without archiving leave gaps in the archive."""
    lab.up(members=len(MACHINES), link=SHORT)
    laptop = Laptop(lab, Report("postgresql"))
    laptop.prepare(*HOSTS, layers=postgresql.LAYERS)
    variables = backup.SftpStore(lab, STORE).variables()
    laptop.write_inventory({name: laptop.host(name) for name in HOSTS}, **variables)
    form_mesh(lab)
    laptop.play("postgresql")
    postgresql.create_table(lab, A)
    database.set_links(lab, MACHINES, failover.LINK)
    out(f"{lab.describe()}, link {failover.LINK}: {measure_link(lab, HOSTS)}")
    yield from updates(laptop, rounds, out)
    yield total_loss(laptop)
    yield rates(lab, rounds, out)


def form_mesh(lab: Lab) -> None:
    for name in HOSTS:
        etcdoptions.write(lab, name, f"election_ms: {failover.ELECTION_MS}")
    mesh.join_all(lab, HOSTS)


def updates(laptop: Laptop, rounds: int, out: Say) -> Iterator[Row]:
    """Update PostgreSQL and Patroni, while an application on each host uses the local port."""
    lab = laptop.lab
    longest, counts = [], []
    for number in range(rounds):
        maintenance.offer_updates(lab, HOSTS)
        writers = postgresql.start_writers(lab, HOSTS, target=LOCAL_PORT)
        laptop.play("postgresql_update")
        for writer in writers:
            writer.wait_for_commit()
            writer.stop()
            laptop.report.expect(not writer.lost(A), f"{writer.name} has lost no commit")
        pauses = {writer.name: maintenance.pauses(writer) for writer in writers}
        out(f"round {number + 1}: pauses {pauses}")
        longest.append(max(writer.longest_pause() for writer in writers))
        counts.append(max(map(len, pauses.values())))
    yield Row(
        what="PostgreSQL: an update: the longest pause in commits (s)",
        keel=rows.listed(longest, 1),
        goal=rows.at_most(longest, PAUSE_GOAL_SECONDS, " s"),
    )
    yield Row(
        what="PostgreSQL: an update: pauses of a second or more",
        keel=rows.listed(counts, 0),
        goal=rows.at_most(counts, 1, ""),
    )


def total_loss(laptop: Laptop) -> Row:
    """Lose all hosts shortly before an upload, which is the worst moment, and restore."""
    lab = laptop.lab
    (writer,) = postgresql.start_writers(lab, [A], target=LOCAL_PORT)
    query = "select setting from pg_settings where name = 'archive_timeout'"
    interval = int(postgresql.sql(lab, A, query))
    backup.wait_until_archived(lab, A)
    query = "select extract(epoch from now() - last_archived_time) from pg_stat_archiver"
    passed = float(postgresql.sql(lab, A, query))
    time.sleep(max(interval - passed - BEFORE_UPLOAD_SECONDS, 0))
    backup.lose_machines(laptop, HOSTS)
    writer.stop()
    database.set_links(lab, MACHINES, SHORT)  # This only shortens the run.
    form_mesh(lab)
    backup.restore_cluster(laptop)
    times, lost = dict(writer.acknowledged), writer.lost(A)
    laptop.report.expect(len(lost) < len(times), "the archived commits are restored")
    seconds = max(times.values()) - times[lost[0]] if lost else 0.0
    return Row(
        what="PostgreSQL: all machines are lost: seconds of commits that the restore lacks",
        keel=f"{seconds:.1f}",
        goal=rows.at_most([seconds], LOSS_GOAL_SECONDS, " s"),
    )


def rates(lab: Lab, rounds: int, out: Say) -> Row:
    """pgbench runs on the primary, where no further round trip hides the cost of the port."""
    primary = postgresql.wait_for_primary(lab, HOSTS)
    lab.exec(primary, [*AS_POSTGRES, "pgbench", "--initialize", "--quiet"])
    lab.exec(primary, [backup.PROGRAM, "flush"])
    database.set_links(lab, MACHINES, failover.LINK)
    ours, plain = [], []
    for number in range(rounds):
        ours.append(rate(lab, primary, LOCAL_PORT, "reset archive_command"))
        plain.append(rate(lab, primary, f"host={primary}.keel", "set archive_command = 'true'"))
        out(f"round {number + 1}: {ours[-1]:.0f} and {plain[-1]:.0f} transactions a second")
    ratio = statistics.median(one / other for one, other in zip(ours, plain, strict=True))
    verdict = "met" if ratio >= RATE_GOAL else "**not met**"
    return Row(
        what="PostgreSQL: pgbench through the local port, with archiving (transactions a second)",
        keel=rows.listed(ours, 0),
        beside=f"without both: {rows.listed(plain, 0)}",
        goal=f"at least {RATE_GOAL:g} x in the median ({ratio:.2f}): {verdict}",
    )


def rate(lab: Lab, primary: Name, target: str, setting: str) -> float:
    """Each run follows a checkpoint, so that all runs write the same amount of log."""
    postgresql.sql(lab, primary, f"alter system {setting};\nselect pg_reload_conf();\ncheckpoint")
    output = lab.exec(primary, [*AS_POSTGRES, *PGBENCH, target]).stdout
    return float(re.findall(r"^tps = ([\d.]+)", output, re.MULTILINE)[0])
