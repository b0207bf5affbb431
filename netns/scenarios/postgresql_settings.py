"""The inventory's users, databases and settings take effect, and no log shows a password.

With the playbook's own settings, a slow client keeps its session, a dead client loses its locks,
and a broken standby does not fill the primary's disk.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdoptions, postgresql, postgresql_faults
from netns.steps.laptop import LOG, Laptop
from netns.steps.postgresql import AS_POSTGRES, CONFIG, PATRONICTL, Session

NAME = "postgresql_settings"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = postgresql_faults.FAMILY
NAT = postgresql_faults.NAT
SAVED = postgresql_faults.install

A, B, C = EVERYONE = names(3)
USER = 'o\'Neil "%s"; --'
DATABASE = "Shop; drop $HOME {}"
MARK = "kx7Qw"
"""A part of each password that no quoting changes."""
PASSWORD = f"{MARK}'\\ $$ {{{{ 1 }}}} %s \N{LATIN SMALL LIGATURE FI}"
VAULT = ("--vault-password-file", "/root/vault")
OBJECTS: dict[str, Any] = {
    "postgresql_users": [{"name": USER, "password": "{{ vault_password }}"}],
    "postgresql_databases": [{"name": DATABASE, "owner": USER}],
}
SLOW_READER = """
rows="select repeat('x', 99), generate_series(1, 1000000)"
PGAPPNAME=slow psql -h localhost -p 5000 -c "copy ($rows) to stdout" |
    while [ "$(head -c 10000 | wc -c)" != 0 ]; do sleep 1; done
"""
SERVICE = "printf '[own]\\ndbname=template1\\n' >~/.pg_service.conf"


def run(lab: Lab, report: Report) -> None:
    postgresql_faults.set_up(lab, report)
    laptop = Laptop(lab, report)
    refusals(report, laptop)
    first_run(lab, report, laptop)
    with slow_reader(lab, report):
        changes(lab, report, laptop)
        new_passwords(lab, report, laptop)
    access_rule(lab, report)
    broken_standby(lab, report)
    dead_client(lab, report)
    dead_host(report, laptop)


def write_inventory(laptop: Laptop, **variables: Any) -> None:
    """Turn off the saved database's backups, so that a standby has to heal without an archive."""
    hosts = {name: laptop.host(name) for name in EVERYONE}
    laptop.write_inventory(hosts, postgresql_backup_repository="none", **variables)


def with_password(laptop: Laptop, password: str) -> list[str]:
    """Put the password into Ansible's vault, and return the options of a verbose run with it."""
    laptop.path("/root/vault").write_text("lab")
    argv = ["ansible-vault", "encrypt_string", *VAULT, "--name", "vault_password", password]
    laptop.path("/root/vault.yml").write_text(laptop.exec(argv))
    return [*VAULT, "-e", "@/root/vault.yml", "-vvv", "--diff"]


def sql(lab: Lab, statement: str) -> str:
    return postgresql.sql(lab, A, statement)


def can_write(lab: Lab, password: str, name: Name = B) -> bool:
    argv = ["setsid", "--wait", "psql", "-W", "-h", "localhost", "-p", "5000", "-U", USER, DATABASE]
    argv += ["-c", "create table probe (); drop table probe"]
    return lab.exec(name, argv, input=f"{password}\n", check=False).returncode == 0


def refusals(report: Report, laptop: Laptop) -> None:
    write_inventory(laptop)
    laptop.path("/root/empty.ini").write_text("[postgresql]\n")
    inventories = ("-i", "/root/inventory.yml", "-i", "/root/empty.ini")
    played = laptop.play("postgresql", *inventories, check=False)
    report.expect(played.status != 0 and "is empty" in played.output, "an empty group is refused")
    for parameters, reason in (
        ({"synchronous_commit": False}, "synchronous_commit must stay on"),
        ({"work_mem": "8 apples"}, "invalid value for parameter"),
    ):
        played = laptop.play("postgresql", check=False, postgresql_parameters=parameters)
        report.expect(played.status != 0 and reason in played.output, f"{parameters} is refused")


def first_run(lab: Lab, report: Report, laptop: Laptop) -> None:
    parameters = {"log_statement": "ddl", "jit": False}
    write_inventory(
        laptop,
        **OBJECTS,
        postgresql_parameters=parameters,
        postgresql_primary=C,
        postgresql_access_rules=[
            "local all all peer",
            "host all all b.keel scram-sha-256",
            "host all all a scram-sha-256",
        ],
    )
    options = with_password(laptop, PASSWORD)
    output = laptop.play("postgresql", *options).output
    is_quiet = "PostgreSQL needs a restart" not in output and "share a site" not in output
    report.expect("only in etcd" not in output, "the inventory describes the whole database")
    report.expect(postgresql.wait_for_primary(lab, EVERYONE) == C, "c is the primary, as named")
    report.expect(not can_write(lab, PASSWORD, A), "the inventory's rule refuses the user on a")
    report.expect("write `host all all a.keel scram" in output, "the run corrects the rule for a")
    report.expect(is_quiet, "these settings need no restart, and no site is shared")
    report.expect(can_write(lab, PASSWORD), "the user writes to its database")
    jit, buffers = sql(lab, "show jit; show shared_buffers").split()
    report.expect(jit == "off", "the inventory's settings are in effect")
    report.expect(buffers != "128MB", f"shared_buffers follows the memory: {buffers}")
    report.expect(not laptop.play("postgresql", *options).changed, "another run changes nothing")


def changes(lab: Lab, report: Report, laptop: Laptop) -> None:
    for name in (B, C):
        spec = lab.exec(name, ["cat", etcdoptions.SPEC]).stdout
        site = "node:\n  site: home\n"
        spec = spec.replace("node:\n", site) if "node:\n" in spec else spec + site
        lab.put(name, etcdoptions.SPEC, spec, mode=0o640)
        etcdoptions.apply(lab, name)
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", "--pg", "synchronous_commit=local"])
    parameters = {"log_statement": "ddl", "max_connections": 120}
    own = {f"keel_{name}": value for name, value in OBJECTS.items()}
    of_another_role: dict[str, Any] = {
        name: [{"name": "other", "state": "absent"}] for name in OBJECTS
    }
    of_another_role |= {"postgresql_primary": True, "postgresql_major_version": 15}
    lab.exec(C, [*AS_POSTGRES, "sh", "-c", SERVICE])
    write_inventory(laptop, **own, **of_another_role, postgresql_parameters=parameters)
    output = laptop.play("postgresql", *with_password(laptop, MARK)).output
    report.expect(can_write(lab, MARK) and not can_write(lab, PASSWORD), "the password is new")
    report.expect(sql(lab, "show jit") == "on", "a setting that has left the inventory is reset")
    for word in ("primary", "major_version"):
        report.expect(f"set keel_postgresql_{word}" in output, f"another role's {word} is ignored")
    remote = "select * from dblink('service=own', 'select current_database()') as (name text)"
    through_service = sql(lab, f"create extension dblink; {remote}")
    report.expect(through_service == "template1", "the server uses a service of the user postgres")
    hint = "edit-config --pg synchronous_commit=null"
    unlisted = "all machines: postgresql.parameters.synchronous_commit, postgresql.pg_hba."
    for text in ("needs a restart for max_connections", "b and c share a site", hint, unlisted):
        report.expect(text in output, f"the run says: {text}")
    lab.exec(A, [*PATRONICTL, *hint.split(), "--force"])
    lab.wait(lambda: sql(lab, "show synchronous_commit") == "on", PATIENCE_SECONDS, "the hint")

    journals = "".join(map(lab.journal, EVERYONE))
    report.expect("create table probe" in journals, "the server logs statements")
    report.expect("Peer authentication failed" not in journals, "no check is refused")
    is_shown = MARK in journals + laptop.path(LOG).read_text() or "SCRAM-SHA-256$" in journals
    report.expect(not is_shown, "no log has a password or its hash")


@contextmanager
def slow_reader(lab: Lab, report: Report) -> Iterator[None]:
    """A job on b reads 100 rows a second through the local port."""
    lab.exec(
        B,
        [
            "systemd-run",
            "--unit=slow",
            "--uid=postgres",
            "sh",
            "-c",
            SLOW_READER.replace("$", "$$"),
        ],
    )
    yield
    age = (
        "select now() - query_start > '90 s' from pg_stat_activity where application_name = 'slow'"
    )
    lab.wait(lambda: sql(lab, age) != "f", PATIENCE_SECONDS, "the reader to outlast the timeout")
    report.expect(sql(lab, age) == "t", "a slow reader keeps its session")
    lab.exec(B, ["systemctl", "stop", "slow"])


def new_passwords(lab: Lab, report: Report, laptop: Laptop) -> None:
    """The standbys are locked out by a change with SQL. Later, all passwords are replaced."""

    def passwords() -> set[str]:
        return {
            one
            for name in EVERYONE
            for one in lab.exec(name, ["grep", "-oP", 'password: "\\K\\w+', CONFIG]).stdout.split()
        }

    def on_primary(statement: str) -> None:
        lab.exec(C, [*AS_POSTGRES, "psql", "-c", statement])

    disconnect = "select pg_terminate_backend(pid) from pg_stat_replication"
    started, old = sql(lab, "select pg_postmaster_start_time()"), passwords()
    on_primary("alter user replicator password 'other' valid until '2000-01-01'")
    on_primary(disconnect)
    options = [*with_password(laptop, MARK), "-e", "keel_postgresql_new_passwords=true"]
    laptop.play("postgresql", *options)
    new = passwords()
    report.expect(len(new) == 3 and not new & old, "all hosts have the same three new passwords")
    on_primary(disconnect)
    report.expect(can_write(lab, MARK), "the standbys connect again, and confirm a commit")
    is_same = sql(lab, "select pg_postmaster_start_time()") == started
    report.expect(is_same, "the primary has not restarted")
    logs = "".join(map(lab.journal, EVERYONE)) + laptop.path(LOG).read_text()
    report.expect(not any(one in logs for one in old | new), "no log has these passwords")


def access_rule(lab: Lab, report: Report) -> None:
    rules = postgresql.api(lab, A, "config")["postgresql"]["pg_hba"]
    narrowed = [rule for rule in rules if not rule.startswith("host all all")]
    change = f"postgresql.pg_hba={json.dumps(narrowed)}"
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", "--set", change])
    lab.wait(lambda: not can_write(lab, MARK), PATIENCE_SECONDS, "the user to be refused")
    report.expect(sql(lab, "select 1") == "1", "pg_hba from edit-config refuses only that user")


def broken_standby(lab: Lab, report: Report) -> None:
    """c receives nothing while its Patroni runs. A lower limit stands for a small disk."""
    postgresql.switch_over(lab, EVERYONE, A)
    limit = sql(lab, "show max_slot_wal_keep_size")
    report.expect(limit != "-1", f"a slot keeps at most {limit}")
    lower = ["--pg", "max_slot_wal_keep_size=16MB", "--pg", "wal_keep_size=16MB"]
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", *lower])
    query = "select pid from pg_stat_wal_receiver"
    receiver = lab.exec(C, [*AS_POSTGRES, "psql", "-Atc", query]).stdout.strip()
    lab.exec(C, ["kill", "-STOP", receiver])
    slot = "select wal_status from pg_replication_slots where slot_name = 'c'"

    def is_given_up() -> bool:
        sql(lab, "create table filler (); drop table filler; select pg_switch_wal();" * 8)
        sql(lab, "checkpoint")
        return postgresql_faults.has_lost_slot(lab, A, C)

    lab.wait(is_given_up, PATIENCE_SECONDS, "the primary to give up the log for c")
    lab.exec(C, ["kill", "-CONT", receiver])
    lab.wait(lambda: postgresql_faults.copies(lab, C) > 0, PATIENCE_SECONDS, "a copy for c")
    lab.wait(lambda: sql(lab, f"{slot} and active") == "reserved", PATIENCE_SECONDS, "a new slot")
    report.expect(postgresql.wait_for_primary(lab, EVERYONE) == A, "c heals without an archive")


def dead_client(lab: Lab, report: Report) -> None:
    """c dies with two open transactions. One is idle, and the other's reply is still due."""
    sql(lab, "create table locked as select generate_series(1, 2) as id")
    sessions = [Session(lab, C), Session(lab, C)]
    for row, session in enumerate(sessions, start=1):
        session.ask(f"begin; select id from locked where id = {row} for update")
    free = "select count(*) from (select from locked for update skip locked) as free"
    report.expect(sql(lab, free) == "0", "an application on c has locked two rows")
    sessions[1].ask("select 1; select pg_sleep(5)")
    lab.cut(C)
    lab.kill(C)
    seconds = lab.wait(lambda: sql(lab, free) == "2", PATIENCE_SECONDS, "the locks to go")
    report.note(f"the locks were released {seconds:.0f} s after the death of c")
    for session in sessions:
        session.close()


def dead_host(report: Report, laptop: Laptop) -> None:
    played = laptop.play("postgresql", *with_password(laptop, MARK), check=False)
    is_complete = "host=a.keel,b.keel,c.keel " in played.output and not played.changed
    report.expect(is_complete, "a run without c keeps c in the ports, and the operator's pg_hba")
