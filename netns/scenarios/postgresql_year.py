"""The first year of a database that the previous release has set up: the new playbook, strangers
at the ports, a failover, a dropped table, a broken standby, an update, a replaced host, and the
loss of all machines.

An application on b commits rows throughout. It loses none, except those that were not yet archived
when all machines were lost.
"""

from __future__ import annotations

import time
from dataclasses import dataclass

from netns.images import sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import (
    alerts,
    postgresql,
    postgresql_access as access,
    postgresql_backup as backup,
    postgresql_maintenance as maintenance,
    repository,
)
from netns.steps.laptop import Laptop
from netns.steps.postgresql import Writer

NAME = "postgresql_year"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
IMAGE = sources.PREVIOUS.image

A, B, C, STORE = names(4)
HOSTS = (A, B, C)
ORDERS = 100
QUIET_SECONDS = 20
ALERT_SECONDS = 300 + PATIENCE_SECONDS
"""A check must fail for five minutes before keel sends its alert."""


@dataclass(frozen=True, slots=True)
class Story:
    lab: Lab
    report: Report
    laptop: Laptop
    store: backup.SftpStore
    writer: Writer


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    store = backup.SftpStore(lab, STORE)
    previous_release(laptop, store)
    (writer,) = postgresql.start_writers(lab, [B])
    story = Story(lab, report, laptop, store, writer)
    for step in (
        *(new_playbook, quiet_journal, strangers, failover, strangers_after_a_boot),
        *(dropped_table, broken_standby, update, replaced_host),
    ):
        step(story)
        writer.wait_for_commit()
        lost = writer.lost(B)
        report.expect(not lost, f"{step.__name__}: {len(writer.acknowledged)} commits, lost {lost}")
    all_machines_lost(story)


def write_inventory(laptop: Laptop, **variables: object) -> None:
    hosts = {name: laptop.host(name, public=True) for name in HOSTS}
    laptop.write_inventory(hosts, keel_spec={"etcd": {"election_ms": 1500}}, **variables)


def previous_release(laptop: Laptop, store: backup.SftpStore) -> None:
    laptop.install_collection(sources.PREVIOUS)
    laptop.prepare(*HOSTS, layers=postgresql.LAYERS)
    write_inventory(laptop, **store.variables())
    laptop.play("mesh")
    laptop.play("postgresql")
    postgresql.create_table(laptop.lab, B)
    postgresql.sql(laptop.lab, B, "create database app")


def new_playbook(story: Story) -> None:
    """The new collection first meets the old keel, as it does if the laptop is upgraded first."""
    lab, laptop = story.lab, story.laptop
    laptop.install_collection()
    write_inventory(laptop, keel_packages=laptop.copy_packages(), **story.store.variables())
    before = maintenance.processes(lab, HOSTS)
    laptop.play("postgresql")
    story.report.expect(maintenance.processes(lab, HOSTS) == before, "no server has restarted")
    laptop.play("upgrade")
    primary = postgresql.wait_for_primary(lab, HOSTS)
    story.report.note(backup.wait_for_check(lab, primary, "backup", backup.OK))


def quiet_journal(story: Story) -> None:
    """Patroni has not restarted since the new playbook. It logs a heartbeat every two seconds."""
    since = story.lab.exec(A, ["date", "+@%s"]).stdout.strip()

    def heartbeats() -> int:
        return story.lab.journal(A, "-u", "patroni", "--since", since).count("no action")

    story.lab.wait(lambda: heartbeats() > 0, PATIENCE_SECONDS, "Patroni's heartbeat")
    time.sleep(QUIET_SECONDS)
    lines = heartbeats()
    story.report.expect(
        lines <= 2, f"the journal has {lines} heartbeats, {QUIET_SECONDS} s after one"
    )


def strangers(story: Story) -> None:
    """No server has restarted since the previous release started it."""
    lab, report = story.lab, story.report
    primary = postgresql.wait_for_primary(lab, HOSTS)
    standby = next(name for name in HOSTS if name != primary)
    access.router(lab, report, standby)
    access.firewall_is_reloaded(lab, report, standby)
    access.local_user(lab, report, standby, primary)


def strangers_after_a_boot(story: Story) -> None:
    """c has booted after the failover."""
    primary = postgresql.wait_for_primary(story.lab, HOSTS)
    access.local_user(story.lab, story.report, C, primary)


def failover(story: Story) -> None:
    """The orders are in no backup, and the primary dies before it has archived them."""
    lab = story.lab
    postgresql.switch_over(lab, HOSTS, C)
    backup.create_orders(lab, B, ORDERS)
    lab.cut(C)
    lab.kill(C)
    postgresql.wait_for_primary(lab, [A, B])
    story.writer.wait_for_commit()
    lab.heal(C)
    lab.start(C)
    postgresql.wait_for_primary(lab, HOSTS)


def dropped_table(story: Story) -> None:
    before = backup.now(story.lab, B)
    backup.in_app(story.lab, B, "drop table orders")
    backup.bring_orders_back(story.lab, backup.restore_copy(story.laptop, before))
    expect_orders(story)


def broken_standby(story: Story) -> None:
    lab = story.lab
    alerts.add_channel(lab, B)
    maintenance.repair_timer(lab, C, "stop")
    maintenance.break_standby(lab, C)

    def sent() -> list[str]:
        return [one.text for one in alerts.delivered(lab, B) if "c does not stream" in one.text]

    lab.wait(lambda: bool(sent()), ALERT_SECONDS, "the alert about c")
    story.report.note(f"b has sent the alert: {sent()[0]}")
    maintenance.type_hint(lab, B, sent()[0], "reinit")
    maintenance.repair_timer(lab, C, "start")
    maintenance.expect_check(lab, story.report, B, "standbys", "ok")


def update(story: Story) -> None:
    maintenance.offer_updates(story.lab, HOSTS)
    before = maintenance.processes(story.lab, HOSTS)
    story.laptop.play("postgresql_update", postgresql_primary=A)
    primary = postgresql.wait_for_primary(story.lab, HOSTS)
    story.report.expect(primary == A, f"the update ends with the named primary: {primary}")
    kept = maintenance.processes(story.lab, HOSTS) & before
    story.report.expect(not kept, "PostgreSQL and Patroni have restarted on every host")
    for name in HOSTS:
        maintenance.expect_check(story.lab, story.report, name, "update", "ok")


def replaced_host(story: Story) -> None:
    """a is the signer and the primary. The new a becomes the primary too, so it has to archive."""
    exchange_machines(story, A)
    story.laptop.play("replace", keel_replace=A)
    story.laptop.play("postgresql", postgresql_primary=A)
    story.report.expect(postgresql.wait_for_primary(story.lab, HOSTS) == A, "the new a takes over")


def all_machines_lost(story: Story) -> None:
    lab, report, writer = story.lab, story.report, story.writer
    last_archived, _ = writer.acknowledged[-1]
    backup.wait_until_archived(lab, B)
    writer.wait_for_commit()
    exchange_machines(story, *HOSTS)
    writer.stop()
    story.laptop.play("mesh")
    backup.restore_cluster(story.laptop)
    lost = writer.lost(B)
    report.expect(
        all(number > last_archived for number in lost),
        f"of {len(writer.acknowledged)} commits, only unarchived ones are lost: {lost}",
    )
    expect_orders(story)
    primary = postgresql.wait_for_primary(lab, HOSTS)
    lab.exec(primary, [backup.PROGRAM, "test"])
    report.note(backup.wait_for_check(lab, primary, "restore-test", backup.OK))


def exchange_machines(story: Story, *lost: Name) -> None:
    """A new disk of this lab has the previous release, and a new machine would get this one."""
    backup.lose_machines(story.laptop, lost)
    for name in lost:
        repository.install(story.lab, name, "keel", "keel-overlay-etcd")


def expect_orders(story: Story) -> None:
    rows = int(backup.in_app(story.lab, B, "select count(*) from orders"))
    story.report.expect(rows == ORDERS, f"the live database has {rows} of {ORDERS} orders")
