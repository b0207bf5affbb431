"""Each check of the database notices its real event, and its hint helps. apt restarts nothing.
The playbooks update, reboot and stop the database without the loss of a commit, and refuse to
take away a host that the database cannot spare."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import (
    postgresql,
    postgresql_faults as faults,
    postgresql_maintenance as maintenance,
    repository,
)
from netns.steps.laptop import PLAY_SECONDS, Laptop
from netns.steps.postgresql import AS_POSTGRES, DATA, LOCAL_PORT, PATRONICTL
from netns.steps.postgresql_maintenance import expect_check, type_hint

NAME = "postgresql_maintenance"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = faults.FAMILY
NAT = faults.NAT
SAVED = faults.install

A, B, C = EVERYONE = names(3)
LOWER_LIMIT = 25
FAILING_DPKG = "/etc/apt/apt.conf.d/99fail"
SMALL_DISK = f"""
systemctl stop patroni
mv {DATA} {DATA}.large
mkdir {DATA}
mount -t tmpfs -o size=300m small {DATA}
cp -aT {DATA}.large {DATA}
"""
LARGE_DISK = f"umount {DATA}; mv -T {DATA}.large {DATA}; systemctl start patroni"
FILL = f"""
rm -f {DATA}/filler
fallocate --length $(($(df -m --output=avail {DATA} | tail -n 1) - $0))MiB {DATA}/filler
"""
HOLD_CONNECTIONS = f"""
import psycopg2, select, sys
held = []
while True:
    try:
        held.append(psycopg2.connect("{LOCAL_PORT} dbname=postgres user=greedy password=lab"))
    except psycopg2.OperationalError:
        if select.select([sys.stdin], [], [], 1)[0]:
            break
"""
"""Runs until its input ends, and also takes each connection that another client gives up."""


def run(lab: Lab, report: Report) -> None:
    faults.set_up(lab, report)
    laptop = Laptop(lab, report)
    for step in (
        broken_standby,
        reboot,
        plain_apt,
        update,
        lowered_limit,
        full_connections,
        hanging_standbys,
        paused,
        full_disk,
        stop_and_start,
    ):
        step(lab, report, laptop)


def roles(lab: Lab) -> list[Name]:
    """Wait until all hosts work, and return the primary, and then the standbys."""
    primary = postgresql.wait_for_primary(lab, EVERYONE)
    return sorted(EVERYONE, key=lambda name: name != primary)


def timeline(lab: Lab) -> int:
    """Return the primary's timeline, which every promotion raises by one."""
    return int(postgresql.api(lab, roles(lab)[0], "patroni")["timeline"])


@contextmanager
def writing(lab: Lab, report: Report) -> Iterator[None]:
    (writer,) = postgresql.start_writers(lab, [A], target=LOCAL_PORT)
    try:
        yield
        writer.wait_for_commit()
    finally:
        writer.stop()
    report.expect(not writer.lost(A), f"no commit is lost; pauses: {maintenance.pauses(writer)}")


def broken_standby(lab: Lab, report: Report, laptop: Laptop) -> None:
    primary, healthy, broken = roles(lab)
    maintenance.repair_timer(lab, broken, "stop")
    maintenance.break_standby(lab, broken)
    line = expect_check(lab, report, primary, "standbys", "warning", f"{broken} does not stream")
    expect_check(lab, report, primary, "commits", "ok")
    lab.exec(healthy, ["apt-get", "install", "-qy", "--reinstall", "python3-etcd"])
    for playbook, limit, reason in (
        ("postgresql_update", "all", f"{broken} does not stream"),
        ("postgresql_update", healthy, f"cannot spare {healthy}"),
        ("reboot", primary, f"cannot spare {primary}"),
    ):
        played = laptop.play(playbook, "--limit", limit, check=False, postgresql_wait_minutes=0)
        is_refused = played.status != 0 and reason in played.output and not played.changed
        report.expect(is_refused, f"{playbook} refuses: {reason}")
    type_hint(lab, primary, line, "reinit")
    maintenance.repair_timer(lab, broken, "start")
    expect_check(lab, report, primary, "standbys", "ok")


def reboot(lab: Lab, report: Report, laptop: Laptop) -> None:
    """A container that reboots only exits, so this function starts it again."""
    rebooted = []
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(laptop.play, "reboot")

        def has_ended() -> bool:
            for name in EVERYONE:
                if not lab.running(name):
                    (writer,) = postgresql.start_writers(lab, [B if name == A else A])
                    writer.stop()
                    rebooted.append(name)
                    lab.start(name)
                    laptop.connect()
            return playing.done()

        lab.wait(has_ended, PLAY_SECONDS, "the reboots")
        playing.result()
    report.expect(rebooted == [*EVERYONE], "commits completed during each reboot")
    report.expect(len(postgresql.roles(lab, A)) == 3, "the playbook has waited for the last host")


def plain_apt(lab: Lab, report: Report, _: Laptop) -> None:
    primary = roles(lab)[0]
    for check in ("primary", "commits", "standbys", "update"):
        expect_check(lab, report, primary, check, "ok")
    before = maintenance.processes(lab, [primary])
    for package, reason in (("haproxy", "port"), ("libxml2", "libxml2.so"), ("patroni", "patroni")):
        maintenance.offer_updates(lab, [primary], [package])
        repository.install(lab, primary, package)
        expect_check(lab, report, primary, "update", "warning", reason)
    report.expect(maintenance.processes(lab, [primary]) == before, "apt has restarted nothing")


def update(lab: Lab, report: Report, laptop: Laptop) -> None:
    """The first run fails on the second standby, between the installation and the restart."""
    primary, first, second = roles(lab)
    maintenance.offer_updates(lab, EVERYONE)
    expect_check(lab, report, first, "update", "warning", "An update waits for postgresql-17")
    before, old_timeline = maintenance.processes(lab, EVERYONE), timeline(lab)
    announced = laptop.play("postgresql_update", "--check").changed
    is_same = maintenance.processes(lab, EVERYONE) == before
    report.expect(len(announced) == 3 and is_same, "a check only announces the update")
    with writing(lab, report):
        lab.put(second, FAILING_DPKG, 'DPkg::Post-Invoke { "false"; };\n')
        played = laptop.play("postgresql_update", check=False)
        updated = maintenance.processes(lab, EVERYONE) - before
        has_stopped = played.status != 0 and {name for name, _ in updated} == {first}
        report.expect(has_stopped, f"the run stops at {second}, before {primary}")
        lab.exec(second, ["rm", FAILING_DPKG])
        laptop.play("postgresql_update")
    after = maintenance.processes(lab, EVERYONE)
    report.expect(not after & before and updated < after, "the second run has restarted the rest")
    report.expect(timeline(lab) == old_timeline + 1, "the primary has changed once")
    for name in EVERYONE:
        expect_check(lab, report, name, "update", "ok")
    report.expect(not laptop.play("postgresql_update").changed, "another run changes nothing")


def lowered_limit(lab: Lab, report: Report, laptop: Laptop) -> None:
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", "--pg", f"max_connections={LOWER_LIMIT}"])
    for name in EVERYONE:
        expect_check(lab, report, name, "update", "warning", "max_connections")
    with writing(lab, report):
        laptop.play("postgresql_update")
    for name in EVERYONE:
        limit = int(postgresql.sql(lab, name, "show max_connections", target="postgres"))
        report.expect(limit == LOWER_LIMIT, f"{name} allows {limit} connections")
        expect_check(lab, report, name, "update", "ok")


def full_connections(lab: Lab, report: Report, _: Laptop) -> None:
    postgresql.sql(lab, A, "create user greedy password 'lab'")
    with lab.popen(A, [*AS_POSTGRES, "python3", "-c", HOLD_CONNECTIONS]):
        line = expect_check(lab, report, A, "commits", "critical", "All connections")
        report.expect("greedy" in type_hint(lab, roles(lab)[0], line, "ps"), "ps names the client")
    expect_check(lab, report, A, "commits", "ok")


def hanging_standbys(lab: Lab, report: Report, _: Laptop) -> None:
    """Both standbys hang while they still count as streaming, and then lose their connections."""
    query = "select pid from pg_stat_wal_receiver"
    receivers = {one: postgresql.sql(lab, one, query, target="postgres") for one in roles(lab)[1:]}
    with writing(lab, report):
        for name, pid in receivers.items():
            lab.exec(name, ["kill", "-STOP", pid])
        expect_check(lab, report, A, "commits", "critical", "has waited")
        postgresql.sql(lab, A, "select pg_terminate_backend(pid) from pg_stat_replication")
        expect_check(lab, report, A, "commits", "critical", "no standby")
        for name, pid in receivers.items():
            lab.exec(name, ["kill", "-CONT", pid])


def paused(lab: Lab, report: Report, _: Laptop) -> None:
    """A replay stays paused only while Patroni is paused too."""
    standby = roles(lab)[1]
    lab.exec(A, [*PATRONICTL, "pause", "--wait"])
    postgresql.sql(lab, standby, "select pg_wal_replay_pause()", target="postgres")
    expect_check(lab, report, A, "primary", "warning", "config.yml resume")
    line = expect_check(lab, report, A, "standbys", "warning", "paused the replay")
    type_hint(lab, A, line, "resume")
    expect_check(lab, report, A, "primary", "ok")
    expect_check(lab, report, A, "standbys", "ok")


def full_disk(lab: Lab, report: Report, _: Laptop) -> None:
    """The standby is stopped for the change of its disk, so it also leaves Patroni's list."""
    primary, _standby, name = roles(lab)
    lab.exec(name, ["sh", "-ec", SMALL_DISK])
    expect_check(lab, report, name, "disk", "ok")
    for free_mb, state in ((45, "warning"), (15, "critical")):
        lab.exec(name, ["sh", "-ec", FILL, str(free_mb)])
        type_hint(lab, name, expect_check(lab, report, name, "disk", state), "du")
    lab.wait(
        lambda: len(postgresql.api(lab, primary, "cluster").get("members", [])) == 2,
        PATIENCE_SECONDS,
        f"Patroni to forget {name}",
    )
    expect_check(lab, report, primary, "standbys", "warning", f"does not respond on {name}")
    lab.exec(name, ["sh", "-ec", LARGE_DISK])


def stop_and_start(lab: Lab, report: Report, laptop: Laptop) -> None:
    primary, first, second = roles(lab)
    for left_out, reason in ((second, second), (primary, "the primary")):
        played = laptop.play("postgresql_stop", "--limit", f"!{left_out}", check=False)
        is_refused = played.status != 0 and f"also runs on {reason}," in played.output
        report.expect(is_refused and not played.changed, f"no stop without {left_out}")
    with writing(lab, report):
        laptop.play("postgresql_stop")
        report.expect(not laptop.play("postgresql_stop").changed, "another run changes nothing")
        expect_check(lab, report, A, "commits", "critical", "no primary")
        line = expect_check(lab, report, A, "primary", "critical", "No primary")
        for name in (second, first, primary):
            type_hint(lab, name, line, "start")
        report.note(f"all hosts work again, and {roles(lab)[0]} is the primary")
    with writing(lab, report):
        lab.kill(C)
        report.note("c is dead, and etcd loses its quorum")
        lab.exec(B, ["systemctl", "mask", "--runtime", "--now", "etcd"])  # A tend would start it.
        lab.wait(
            lambda: "is stopped on a, b" in laptop.play("postgresql_stop", check=False).output,
            PLAY_SECONDS,
            "the playbook to stop the survivors",
        )
        lab.exec(B, ["systemctl", "unmask", "--runtime", "etcd"])
        lab.exec(B, ["systemctl", "start", "etcd"])
        lab.start(C)
        laptop.play("postgresql")
