"""A database with 4,000 tables and an extension moves in, and outlasts all its machines.

Its primary is behind a router that forgets idle connections. The repository is SFTP over a lossy
link, which is cut once during the restore.

The data crosses the mesh four times, which costs most of the CPU time. So the database has only
500 MB, but its rows are random, and its backup is as large as that of 1 GB of ordinary rows.
"""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.network.router import Router
from netns.network.topology import Family, Name, Nat, names, parse_quality
from netns.scenario import Report
from netns.steps import postgresql, postgresql_backup as backup, repository
from netns.steps.laptop import PLAY_SECONDS, Laptop
from netns.steps.postgresql import AS_POSTGRES
from netns.steps.postgresql_backup import COPY, PROGRAM

A, B, C, STORE = names(4)
HOSTS = (A, B, C)

NAME = "postgresql_import"
LINK = "2ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {A: Nat.MASQUERADE}

LOSSY = parse_quality("10ms,0ms,0.2%")
IDLE_SECONDS = 25
"""Shorter than the usual 90 s, so that a short backup outlasts it."""
UPLOAD_MBYTES = 3
"""Per second. The backup has 92 MB of random bytes, so it outlasts IDLE_SECONDS on any machine."""
CUT_SECONDS = 45
EXTENSION = "postgresql-17-pgvector"
OLD_SERVER = """
pg_createcluster 17 old -o listen_addresses='*' -o max_wal_size=128MB
echo 'host all all all scram-sha-256' >>/etc/postgresql/17/old/pg_hba.conf
pg_ctlcluster 17 old start
"""
CONTENT = r"""
create user shop password 'secret';
create database app owner shop;
\connect app
create extension vector;
set role shop;
create table points as select array[n, 1]::vector from generate_series(1, 1000) n;
select format($$create table t%s as select n, {note} as note
                from generate_series(1, %s) n$$, t, case when t <= 8 then {rows} else 40 end)
from generate_series(1, 4000) t \gexec
"""
RANDOM_NOTE = "encode(sha512(uuid_send(gen_random_uuid())) || sha512(random()::text::bytea), 'hex')"
CHANGE = r"""
set synchronous_commit = local;
select format('insert into t%s values (0)', t) from generate_series(9, 4000, 2) t \gexec
"""
CHECKSUMS = r"""
select format('select %L, count(*), sum(hashtextextended(t::text, 0)) from %1$I t', tablename)
from pg_tables where schemaname = 'public' order by tablename \gexec
"""
PLAIN = f"pgbackrest --config /etc/{PROGRAM}/pgbackrest.conf --stanza keel"


def run(lab: Lab, report: Report) -> None:
    laptop, store = Laptop(lab, report), backup.SftpStore(lab, STORE)
    laptop.prepare(*HOSTS)
    write_inventory(laptop)
    new_mesh(lab, laptop)
    laptop.play("postgresql")
    move_in(lab, report)

    lab.set_link(STORE, LOSSY)
    Router(node=lab.machine(A).node, anchor_pid=lab.state().anchor_pid).forget_after(IDLE_SECONDS)
    write_inventory(laptop, **store.variables())
    with store.limited_to(UPLOAD_MBYTES):
        laptop.play("postgresql")
    (stanza,) = json.loads(
        lab.exec(A, [*AS_POSTGRES, *PLAIN.split(), "info", "--output=json"]).stdout
    )
    span = stanza["backup"][0]["timestamp"]
    seconds = span["stop"] - span["start"]
    report.expect(seconds > IDLE_SECONDS, f"a backup of {seconds} s outlasts the router's memory")
    psql(lab, A, CHANGE)
    lab.exec(A, [PROGRAM, "backup"], timeout=PLAY_SECONDS)
    psql(lab, A, "delete from t9")
    before = psql(lab, A, CHECKSUMS)
    backup.wait_until_archived(lab, A)

    backup.lose_machines(laptop, HOSTS)
    new_mesh(lab, laptop)
    restore_with_cut(lab, report, laptop)
    for name in HOSTS:
        is_same = psql(lab, name, CHECKSUMS) == before
        report.expect(is_same, f"all {len(before)} tables have their checksums on {name}")


def write_inventory(laptop: Laptop, **variables: str) -> None:
    laptop.write_inventory(
        {name: laptop.host(name, public=name != A) for name in HOSTS},
        postgresql_packages=[EXTENSION],
        postgresql_primary=A,
        # The lab's disks are in memory too.
        postgresql_parameters={"shared_buffers": "128MB", "max_wal_size": "256MB"},
        postgresql_backup_test_days=0,
        postgresql_wait_minutes=30,
        **variables,
    )


def new_mesh(lab: Lab, laptop: Laptop) -> None:
    for name in HOSTS:
        repository.offer(lab, name, "vector")
    laptop.play("mesh")


def psql(lab: Lab, name: Name, script: str, database: str = "app") -> list[str]:
    argv = [*AS_POSTGRES, "psql", "-qAt", "--set=ON_ERROR_STOP=1", database]
    return lab.exec(name, argv, input=script, timeout=PLAY_SECONDS).stdout.splitlines()


def move_in(lab: Lab, report: Report) -> None:
    """The source's user is no superuser, as at a hosted service."""
    repository.offer(lab, STORE, "vector")
    repository.install(lab, STORE, EXTENSION)
    lab.exec(STORE, ["sh", "-ec", OLD_SERVER])
    psql(lab, STORE, CONTENT.format(note=RANDOM_NOTE, rows=90_000), "postgres")
    report.note("the old server has its database")
    argv = ["keel-postgresql-import", f"postgresql://shop@{lab.address(STORE)}/app"]
    output = lab.exec(A, argv, input="secret\n", timeout=PLAY_SECONDS).stdout
    report.expect("with 4001 tables" in output, output.splitlines()[-1])
    (size,) = psql(lab, A, "select pg_database_size('app')")
    report.expect(int(size) >= 450 * 10**6, f"the database has {size} bytes")
    report.expect(psql(lab, A, CHECKSUMS) == psql(lab, STORE, CHECKSUMS), "the checksums agree")
    lab.exec(STORE, ["pg_dropcluster", "--stop", "17", "old"])


def restore_with_cut(lab: Lab, report: Report, laptop: Laptop) -> None:
    def megabytes() -> int:
        return int(lab.exec(A, ["du", "-sm", COPY], check=False).stdout.partition("\t")[0] or 0)

    with ThreadPoolExecutor(1) as pool:
        restore = pool.submit(backup.restore_cluster, laptop)
        lab.wait(lambda: restore.done() or megabytes() > 100, PLAY_SECONDS, "a part of the copy")
        lab.cut(STORE)
        report.note(f"the link is cut after {megabytes()} MB")
        time.sleep(CUT_SECONDS)
        lab.heal(STORE)
        restore.result()
    steps = lab.journal(A, "-u", "postgresql-copy", "-o", "short")
    report.expect("will be repeated" in steps, f"the restore has resumed:\n{steps}")
