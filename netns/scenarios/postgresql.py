"""The playbook sets up PostgreSQL, only on the mesh and without showing a password. The primary
outlasts faults of etcd, hands over at a reboot, and acknowledges no commit that only its site has.
The manual's commands bring the database back after two hosts, and then all hosts, have lost it.

`netns/bench postgresql` measures the death of a site."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, etcdoptions, postgresql
from netns.steps.laptop import LOG, Laptop
from netns.steps.postgresql import CONFIG, DATA, PATRONICTL, Writer, erase, script_with

NAME = "postgresql"
LINK = "5ms,0ms,0%"
HEAVY = True
JOINED = True

A, B, C = EVERYONE = names(3)
OTHER_CLUSTER = "/etc/postgresql/15/main/postgresql.conf"
NO_LEADER = "waiting for leader to bootstrap"
SHORT_TTL = 20
"""What the playbook derives from an election timeout of 1500 ms."""


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=[*postgresql.LAYERS, "ufw"])
    laptop.write_inventory({name: laptop.host(name) for name in EVERYONE})
    postgresql.enable_ufw(lab, C)
    refusals(lab, report, laptop)
    set_up(lab, report, laptop)
    application(lab, report)
    shorter_timeout(lab, report, laptop)
    postgresql.create_table(lab, A)
    writers = postgresql.start_writers(lab, EVERYONE)
    etcd_hangs(lab, report, writers)
    primary_cut_off(lab, report, writers)
    standbys_stopped(lab, report, writers)
    primary_reboots(lab, report, writers)
    for writer in writers:
        writer.stop()
        lost = writer.lost(A)
        report.expect(not lost, f"{writer.name}: {len(writer.acknowledged)} commits, lost {lost}")
    two_hosts_lost(lab, report, laptop)
    all_hosts_lost(lab, report, laptop)


def refusals(lab: Lab, report: Report, laptop: Laptop) -> None:
    """A refusal on one host, and a check, change no host."""
    for path, text, reason in (
        (CONFIG, "scope: mine\n", "does not take over"),
        (OTHER_CLUSTER, "port = 5432\n", "has port 5432"),
    ):
        lab.put(B, path, text)
        played = laptop.play("postgresql", check=False)
        refused = played.status != 0 and reason in played.output and not played.changed
        report.expect(refused, f"the playbook refuses b's {path}")
        lab.exec(B, ["rm", path])
    played = laptop.play("postgresql", "--limit", A, check=False)
    refused = played.status != 0 and "without --limit" in played.output and not played.changed
    report.expect(refused, "the playbook makes no passwords without asking every host")
    played = laptop.play("postgresql", "--check")
    untouched = lab.exec(A, ["test", "-e", "/etc/patroni"], check=False).returncode != 0
    report.expect(bool(played.changed) and untouched, "a check only announces the installation")


def set_up(lab: Lab, report: Report, laptop: Laptop) -> None:
    output = laptop.play("postgresql", "-vvv", "--diff").output
    roles = sorted(postgresql.roles(lab, A).values())
    report.expect(roles == ["leader", "quorum_standby", "quorum_standby"], f"roles: {roles}")
    for options in (["-vvv", "--diff"], ["--check", "--limit", C]):
        again = laptop.play("postgresql", *options)
        report.expect(not again.changed, "another run changes nothing")
        output += again.output
    for name in EVERYONE:
        lines = lab.exec(name, ["ss", "-Hltn", "sport = :5432 or sport = :8008"]).stdout
        sockets = sorted(line.split()[3] for line in lines.splitlines())
        wanted = [f"[{etcdcluster.address(lab, name)}]:{port}" for port in (5432, 8008)]
        report.expect(sockets == wanted, f"{name} listens on {sockets}")
    passwords = set(re.findall(r'password: "(\w+)"', lab.exec(A, ["cat", CONFIG]).stdout))
    texts = [output, laptop.path(LOG).read_text(), *map(lab.journal, EVERYONE)]
    texts += (lab.exec(name, ["ps", "axeww"]).stdout for name in EVERYONE)
    shown = any(password in text for password in passwords for text in texts)
    report.expect(len(passwords) == 3 and not shown, "no log and no process shows a password")


def application(lab: Lab, report: Report) -> None:
    """Type the manual's commands, and connect as the new user."""
    lab.exec(B, ["setsid", "--wait", "sh", "-ec", script_with("create user")], input="lab\nlab\n")
    argv = ["psql", "-wqAt", "-c", "create table greetings (text text)"]
    target = f"{postgresql.connection()} user=app dbname=app"
    refused = "no password supplied" in lab.exec(C, [*argv, target], check=False).stderr
    lab.exec(C, [*argv, f"{target} password=lab"])
    report.expect(refused, "the application's user can write, and only with its password")


def shorter_timeout(lab: Lab, report: Report, laptop: Laptop) -> None:
    """The playbook follows etcd's election timeout, and keeps the operator's own setting."""
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", "--pg", "work_mem=8MB"])
    for name in EVERYONE:
        etcdoptions.write(lab, name, "election_ms: 1500")
        etcdoptions.apply(lab, name)
    laptop.play("postgresql", "--limit", A)
    report.expect(bool(laptop.play("postgresql", "--check").changed), "a check announces settings")
    ttl = postgresql.api(lab, A, "config")["ttl"]
    report.expect(ttl > SHORT_TTL, "neither the check nor a run on one host has changed them")
    laptop.play("postgresql")
    found = postgresql.api(lab, A, "config")
    kept = found["postgresql"]["parameters"]["work_mem"] == "8MB"
    report.expect(found["ttl"] == SHORT_TTL and kept, f"Patroni's settings: {found}")


def etcd_hangs(lab: Lab, report: Report, writers: Sequence[Writer]) -> None:
    """The primary loses its own etcd, and then etcd loses its quorum, each for over a `ttl`."""
    primary = postgresql.wait_for_primary(lab, EVERYONE)
    hanging = [primary, others(primary)[0]]
    for count, name in enumerate(hanging, start=1):
        lab.exec(name, ["systemctl", "kill", "--signal=STOP", "etcd.service"])
        time.sleep(1.5 * SHORT_TTL)
        writers[0].wait_for_commit()
        in_failsafe = "failsafe_mode_is_active" in postgresql.api(lab, primary, "patroni")
        report.expect(
            in_failsafe == (count == 2), f"etcd hangs on {hanging[:count]}: commits go on"
        )
    for name in hanging:
        lab.exec(name, ["systemctl", "kill", "--signal=CONT", "etcd.service"])
    etcdcluster.wait_for_voters(lab, EVERYONE)
    same = postgresql.wait_for_primary(lab, EVERYONE) == primary
    report.expect(same and not postgresql.demotions(lab, EVERYONE), "the primary has stayed")


def primary_cut_off(lab: Lab, report: Report, writers: Sequence[Writer]) -> None:
    """The primary's own application goes on writing while the other sites choose a new primary."""
    old = postgresql.wait_for_primary(lab, EVERYONE)
    lab.cut(old)
    new = postgresql.wait_for_primary(lab, others(old))
    writers[EVERYONE.index(new)].wait_for_commit()
    report.expect(
        postgresql.demotions(lab, [old]) == 1, f"{old} is cut off, and has demoted itself"
    )
    lab.heal(old)
    report.expect(postgresql.wait_for_primary(lab, EVERYONE) == new, f"{old} follows {new}")


def standbys_stopped(lab: Lab, report: Report, writers: Sequence[Writer]) -> None:
    primary = postgresql.wait_for_primary(lab, EVERYONE)
    writer = writers[EVERYONE.index(primary)]
    writer.wait_for_commit()
    for name in others(primary):
        lab.exec(name, ["systemctl", "stop", "patroni"])
    stopped = time.monotonic()
    time.sleep(SHORT_TTL)
    _, last_commit = writer.acknowledged[-1]
    report.expect(last_commit < stopped + 1, "without a standby, the primary acknowledges nothing")
    for name in others(primary):
        lab.exec(name, ["systemctl", "start", "patroni"])
    writer.wait_for_commit()


def primary_reboots(lab: Lab, report: Report, writers: Sequence[Writer]) -> None:
    old = postgresql.wait_for_primary(lab, EVERYONE)
    witness = others(old)[0]
    # A shutdown sends SIGSTOP to the writer. Its parent outside would stop too, and never reap it.
    writers[EVERYONE.index(old)].stop()
    lab.exec(old, ["systemctl", "poweroff"], check=False)
    lab.wait(lambda: not lab.running(old), PATIENCE_SECONDS, f"{old} to shut down")
    lock = etcdcluster.get(lab, witness, "/service/keel/leader")
    report.expect(lock != old, f"{old} has released its lock during the shutdown")
    lab.start(old)
    report.expect(postgresql.wait_for_primary(lab, EVERYONE) != old, f"{old} returns as a standby")
    writers[EVERYONE.index(witness)].wait_for_commit()


def two_hosts_lost(lab: Lab, report: Report, laptop: Laptop) -> None:
    """Only the standby c keeps the database. The mesh stays, and stands for a replaced mesh."""
    if postgresql.wait_for_primary(lab, EVERYONE) == C:
        postgresql.switch_over(lab, EVERYONE, A)
    count = "select count(*) from commits"
    rows = postgresql.sql(lab, C, count)
    for name in (A, B):  # The primary must not notice that its other standby has gone.
        lab.exec(name, ["systemctl", "kill", "--signal=STOP", "patroni"])
    for name in (A, B):
        erase(lab, name)
    time.sleep(1.5 * SHORT_TTL)
    report.expect("leader" not in postgresql.roles(lab, C).values(), "c is not promoted by itself")
    played = laptop.play("postgresql", check=False)
    refused = played.status != 0 and "may lose" in played.output and not played.changed
    report.expect(refused, "the playbook says what may be lost, before it changes anything")
    laptop.play("postgresql", *re.findall(r"`(-e) (postgresql_promote=\w+)`", played.output)[-1])
    is_back = postgresql.wait_for_primary(lab, EVERYONE) == C
    report.expect(is_back and postgresql.sql(lab, A, count) == rows, f"c leads with {rows} rows")


def all_hosts_lost(lab: Lab, report: Report, laptop: Laptop) -> None:
    for name in (B, C):
        erase(lab, name)
    lab.exec(A, ["sh", "-ec", f"systemctl stop patroni; rm -r {DATA}"])
    lab.exec(A, ["bash", "-ec", script_with("etcdctl del --prefix")])
    waits = lab.journal(A, "-u", "patroni").count(NO_LEADER)
    lab.exec(A, ["systemctl", "start", "patroni"])
    lab.wait(
        lambda: lab.journal(A, "-u", "patroni").count(NO_LEADER) > waits + 1,
        PATIENCE_SECONDS,
        "a to wait for a primary",
    )
    is_empty = lab.exec(A, ["test", "-e", f"{DATA}/PG_VERSION"], check=False).returncode != 0
    report.expect(is_empty, "a host that was added later creates no database by itself")
    erase(lab, A)
    laptop.play("postgresql")
    tables = postgresql.sql(lab, A, "select tablename from pg_tables where schemaname = 'public'")
    report.expect(not tables, "the playbook has created a new database")


def others(name: Name) -> list[Name]:
    return [other for other in EVERYONE if other != name]
