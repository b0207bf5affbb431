"""Random faults overlap under the playbook's database, while applications transfer money. No commit
is lost or acknowledged by one host alone, the database heals, and its history can be restored.
The hosts have real file systems, so a power cut loses what was not synced.

KEEL_STORM_MINUTES sets for how long new faults begin.
"""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial

from netns.machines.appliance import NotRunning
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults
from netns.steps.postgresql import DATA, LOCAL_PORT
from netns.steps.postgresql_faults import HOSTS, A, Database
from netns.storm import faults, history
from netns.storm.bank import Bank

NAME = "postgresql_storm"
LINK = "20ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = postgresql_faults.FAMILY
NAT = postgresql_faults.NAT
SAVED = postgresql_faults.install

MINUTES = float(os.environ.get("KEEL_STORM_MINUTES", "3"))
DISK_MB = 1900
"""A restore needs 1 GB beside the database, its log and ext4's own blocks."""
HEALING_SECONDS = 600
NOTICE_SECONDS = 120
"""After a pause of this length, no status may be well."""
GOAL_SECONDS = 40
WELL = "All is well"
DELETE_KEPT_DATA = f"ls -d {DATA}.old/*/passed-over 2>/dev/null | xargs -rt rm -r 2>&1"


def run(lab: Lab, report: Report) -> None:
    database = postgresql_faults.set_up(lab, report)
    postgresql_faults.add_disks(database, DISK_MB, are_real=True)
    weather(database)


def weather(database: Database) -> None:
    lab, report = database.lab, database.report
    bank = Bank(lab, HOSTS)
    storm = faults.Storm(database, bank)
    for name in HOSTS:
        bank.start(name)
    try:
        bank.wait_for_commits()
        begun = time.time()
        with watching_status(bank) as verdicts:
            storm.run(faults.draw(lab.state().seed, MINUTES * 60))
            ended = max((outage.span[1] for outage in storm.outages), default=time.time())
            expect_healing(database, time.time())  # A new root may have outlasted the outages.
        bank.wait_for_commits()
    finally:
        bank.stop()
    report_pauses(storm, (begun, ended))
    wrong = [one for one in verdicts if WELL in one]
    report.expect(not wrong, f"of {len(verdicts)} statuses in long pauses, these are well: {wrong}")
    expect_commits(report, bank)
    expect_handovers(storm)
    expect_restores(database, bank, (begun, ended))


def status(lab: Lab, name: Name) -> str:
    """Return the host's status, or an empty text if the host is off."""
    with suppress(NotRunning):
        return lab.exec(name, ["keel", "mesh", "status"], check=False).stdout
    return ""


@contextmanager
def watching_status(bank: Bank) -> Iterator[list[str]]:
    """Collect the first line of every host's status during long pauses."""
    verdicts: list[str] = []
    has_ended = threading.Event()

    def watch(name: Name) -> None:
        while not has_ended.wait(5):
            last = bank.commits[-1]
            if time.time() - last.acknowledged > NOTICE_SECONDS:
                lines = status(bank.lab, name).splitlines()
                if lines and bank.commits[-1] is last:
                    verdicts.append(f"{time.strftime('%T')} {name}: {lines[0]}")

    with ThreadPoolExecutor(len(HOSTS)) as pool:
        watchers = pool.map(watch, HOSTS)
        try:
            yield verdicts
        finally:
            has_ended.set()
        list(watchers)


def expect_healing(database: Database, last_fault: float) -> None:
    lab, report = database.lab, database.report

    def is_well() -> bool:
        if any(len(postgresql.roles(lab, name)) < len(HOSTS) for name in HOSTS):
            return False
        # A promotion soon after a boot leaves a host's unacknowledged commits to the operator.
        for name in HOSTS:
            if kept := lab.exec(name, ["sh", "-c", DELETE_KEPT_DATA]).stdout.strip():
                report.note(f"{name}# {kept}")
        return all(WELL in status(lab, name) for name in HOSTS)

    try:
        lab.wait(is_well, last_fault + HEALING_SECONDS - time.time(), "the database to heal")
    except TimeoutError:
        report.note("\n".join(status(lab, name) for name in HOSTS))
        raise
    seconds = time.time() - last_fault
    report.expect(seconds <= HEALING_SECONDS, f"all is well {seconds:.0f} s after the last fault")
    copies = {name: postgresql_faults.copies(lab, name) for name in HOSTS}
    report.note(f"copies by the repair: {copies}")


def report_pauses(storm: faults.Storm, whole: history.Span) -> None:
    pauses = history.pauses(storm.bank.commits)
    recoveries = [history.recovery_seconds(pause, HOSTS, storm.outages) for pause in pauses]
    for (begin, end), seconds in zip(pauses, recoveries, strict=True):
        clock = time.strftime("%T", time.localtime(begin))
        storm.report.note(f"{clock} a pause of {end - begin:.0f} s, {seconds:.0f} s with two hosts")
    quick = sum(seconds <= GOAL_SECONDS for seconds in recoveries)
    share = history.availability(whole, pauses, HOSTS, storm.outages)
    storm.report.note(
        f"with two hosts and their link up, {quick} of {len(pauses)} pauses ended within "
        f"{GOAL_SECONDS} s, and commits succeeded in {share:.0%} of the time"
    )


def expect_handovers(storm: faults.Storm) -> None:
    pauses = history.pauses(storm.bank.commits)
    for full in storm.full_primaries:
        seconds = history.longest_stall(full, pauses, HOSTS, storm.outages)
        text = f"a full primary with two healthy standbys has paused commits for {seconds:.0f} s"
        storm.report.expect(seconds <= postgresql_faults.HANDOVER_SECONDS, text)


def expect_commits(report: Report, bank: Bank) -> None:
    report.expect(not bank.alone, f"commits without a standby: {bank.alone[:10]}")
    late = history.split_brain(bank.commits)
    report.expect(not late, f"commits by a second primary: {late[:10]}")
    acknowledged = {commit.key for commit in bank.commits}
    lost = sorted(acknowledged - bank.keys(A, LOCAL_PORT))
    report.expect(not lost, f"of {len(acknowledged)} commits, these are lost: {lost[:10]}")

    def has_all(name: Name) -> bool:
        return bank.keys(name, "postgres") == bank.keys(name, LOCAL_PORT)

    for name in HOSTS:
        bank.lab.wait(partial(has_all, name), PATIENCE_SECONDS, f"all commits on {name}")
        report.expect(bank.has_right_sums(name, "postgres"), f"every sum is right on {name}")


def expect_restores(database: Database, bank: Bank, whole: history.Span) -> None:
    """Each host restores a moment from its third of the storm. a also restores the newest state."""
    lab, copy = database.lab, f"host={backup.COPY}"
    backup.wait_until_archived(lab, A)
    chance = random.Random(lab.state().seed)
    third = (whole[1] - whole[0]) / len(HOSTS)
    moments = [whole[0] + (place + chance.random()) * third for place in range(len(HOSTS))]

    def restore(name: Name, until: str) -> None:
        argv = [backup.PROGRAM, "restore", until or "latest"]
        text = lab.exec(name, argv, timeout=2 * PATIENCE_SECONDS).stdout.strip()
        rows, wanted = bank.keys(name, copy), bank.keys(name, LOCAL_PORT, until=until)
        is_exact = rows == wanted and bank.has_right_sums(name, copy)
        database.report.expect(is_exact, f"{argv[-1]}: {len(rows)} of {len(wanted)} rows. {text}")

    with ThreadPoolExecutor(len(HOSTS)) as pool:
        times = [datetime.fromtimestamp(moment, UTC).isoformat() for moment in moments]
        list(pool.map(restore, HOSTS, times))
    restore(A, "")
