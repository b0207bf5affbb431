"""Power cuts on real file systems: the SFTP store loses a segment that counts as archived, and a
host loses power during the playbook."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults as faults
from netns.steps.laptop import PLAY_SECONDS, Laptop
from netns.steps.postgresql import CONFIG, ROWS, count_rows, insert_rows, local
from netns.steps.postgresql_faults import STORE, Database

NAME = "postgresql_power"
LINK = "20ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

ATTEMPTS = 8
WRITTEN = (
    CONFIG,
    "/etc/patroni/postgresql.defaults.conf",
    "/etc/systemd/system/patroni.service.d/keel.conf",
    "/etc/systemd/system/postgresql-port.service",
    "/etc/haproxy/postgresql-port.cfg",
    "/etc/keel-postgresql.nft",
)


def run(lab: Lab, report: Report) -> None:
    database = faults.set_up(lab, report)
    store_loses_power(database)
    host_loses_power(database)


def lose_segment(database: Database, primary: Name) -> str:
    """Repeat the cut if the store's file system has happened to commit its journal before it."""
    lab, store = database.lab, database.store
    for _ in range(ATTEMPTS):
        segment = local(
            lab, primary, "select pg_walfile_name(pg_switch_wal() - 1) from pg_current_xact_id()"
        )
        mark = f"{postgresql.DATA}/pg_wal/archive_status/{segment}.ready"
        lab.exec(primary, ["sh", "-c", f"while [ -e {mark} ]; do sleep 0.1; done"])
        lab.kill(STORE)
        lab.start(STORE)
        store.serve()
        search = ["find", store.PATH, "-name", f"{segment}-*", "!", "-name", "*.tmp"]
        if not lab.exec(STORE, search).stdout:
            return segment
    raise Failed("no power cut has lost a segment")


def store_loses_power(database: Database) -> None:
    lab, report = database.lab, database.report
    # journald syncs a new file when the SFTP session ends, which would save the segment too.
    lab.put(STORE, "/etc/systemd/journald.conf.d/zz-power.conf", "[Journal]\nStorage=volatile\n")
    lab.use_real_disk(STORE)
    lab.start(STORE)
    database.store.serve()
    primary, standby, _ = database.roles()
    backup.wait_for_check(lab, primary, "archive-gap", backup.OK)
    segment = lose_segment(database, primary)
    insert_rows(lab, primary, "later")
    seconds = lab.wait(
        lambda: f"Archived {segment}" in lab.journal(primary, "-u", "postgresql-backup"),
        2 * PATIENCE_SECONDS,
        "the primary to send the segment again",
    )
    report.note(f"{primary} has sent the lost segment {segment} again after {seconds:.0f} s")
    backup.wait_until_archived(lab, primary)
    text = lab.exec(standby, [backup.PROGRAM, "restore", "latest"]).stdout.strip()
    rows = count_rows(lab, standby, "later", f"host={backup.COPY}")
    report.expect(rows == ROWS, f"a restore has {rows} of the {ROWS} later rows: {text}")


def host_loses_power(database: Database) -> None:
    lab, report = database.lab, database.report
    primary, other, new = database.roles()
    postgresql.erase(lab, new)
    lab.exec(new, ["rm", "-f", *WRITTEN])
    lab.use_real_disk(new, "xfs")
    lab.start(new)
    laptop, root = Laptop(lab, report), lab.machine(new).disk / "root"
    with ThreadPoolExecutor() as pool:
        playing = pool.submit(laptop.play, "postgresql", f"--limit={primary},{new}", check=False)
        while not (root / CONFIG.lstrip("/")).exists() and not playing.done():
            time.sleep(0.05)
        # This saves the names of all new files, but not their content.
        lab.exec(new, ["sh", "-ec", "echo unsynced >/root/control; touch /root/x; sync /root/x"])
        lab.kill(new)
        playing.result(PLAY_SECONDS)
    report.note(f"a control file without a sync has {(root / 'root/control').stat().st_size} bytes")
    empty = [path for path in WRITTEN if not (root / path.lstrip("/")).read_bytes()]
    report.expect(not empty, f"after the cut, these files of the playbook are empty: {empty}")
    lab.start(new)
    lab.exec(other, ["truncate", "--size=0", *WRITTEN])  # as a cut after an earlier release did
    lab.reboot(other)
    laptop.play("postgresql")
    database.roles()
    report.expect(count_rows(lab, new, "later") == ROWS, "the next run has cured both hosts")
    report.expect(not laptop.play("postgresql", "--check").changed, "nothing is left to change")
