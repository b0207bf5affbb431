"""The playbook takes over a database of version 0.4.0 without an outage, and adds the local port
and backups.

The port serves containers and a guest behind NAT, but no neighbor. It follows a switchover, a
hanging Patroni, and a host that is added or replaced. Its sessions outlast a bad link.
"""

from __future__ import annotations

import json
import time
from collections.abc import Sequence

from netns.images import sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, Name, Nat, names, spec
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import (
    etcdcluster,
    etcdoptions,
    guests,
    mesh,
    postgresql,
    postgresql_backup as backup,
    postgresql_maintenance as maintenance,
    repository,
)
from netns.steps.laptop import INVENTORY, Laptop
from netns.steps.postgresql import LOCAL_PORT, PATRONICTL, Session, Writer
from netns.steps.postgresql_access import attach, reaches

NAME = "postgresql_port"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 5
IMAGE = "patroni"

A, B, C, D, GUEST = names(5)
FIRST, EVERYONE = (A, B, C), (A, B, C, D)
NAT = {GUEST: Nat.MASQUERADE}
PASSWORD = "lab"
BAD_LINK_SECONDS = 60
OWN_PROXY = """\
frontend own
    mode http
    timeout client 5s
    bind 127.0.0.1:5000
    http-request return status 200 content-type text/plain string mine
"""
OWN_RULE = "host template1 all all reject"


def run(lab: Lab, report: Report) -> None:
    laptop = old_database(lab, report)
    take_over(lab, report, laptop)
    first_backup(lab, report, laptop)
    bridges(lab, report)
    guest(lab, report, laptop)
    bad_link(lab, report)
    patroni_hangs(lab, report)
    primary_cut_off(lab, report)
    client(lab, report, laptop)
    fourth_host(lab, report, laptop)
    new_address(lab, report, laptop)


def old_database(lab: Lab, report: Report) -> Laptop:
    """Set up a, b and c with the collection of 0.4.0. Returns the laptop with the current one."""
    for name in EVERYONE:
        # Without an endpoint in the spec, a member would publish the addresses of `bridges` too.
        lab.put(name, etcdoptions.SPEC, spec(lab.machine(name).node, Mode.CLOUD_ADVANCED))
        etcdoptions.write(lab, name, "election_ms: 1500")
    mesh.join_all(lab, FIRST)
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=[*postgresql.LAYERS, "ufw"])
    laptop.write_inventory({name: laptop.host(name) for name in FIRST})
    laptop.install_collection(sources.RELEASE_0_4)
    laptop.play("postgresql")
    mode = postgresql.sql(lab, B, "show archive_mode")
    report.expect(mode == "off", "the database of 0.4.0 archives nothing")
    postgresql.create_table(lab, A)
    laptop.install_collection()
    write_inventory(laptop, FIRST)
    return laptop


def write_inventory(laptop: Laptop, hosts: Sequence[Name]) -> None:
    store = backup.SftpStore(laptop.lab, D)
    laptop.write_inventory({name: laptop.host(name) for name in hosts}, **store.variables())


def take_over(lab: Lab, report: Report, laptop: Laptop) -> None:
    """The operator has settings in etcd, an HAProxy on b, and a firewall on c."""
    own = ["--pg", "work_mem=7MB", "--set", f"postgresql.pg_hba=[{OWN_RULE}]"]
    lab.exec(A, [*PATRONICTL, "edit-config", "--force", *own])
    postgresql.enable_ufw(lab, C, ports="2379,2380,4780,5432,8008")
    repository.install(lab, B, "haproxy")
    lab.put(B, "/etc/haproxy/haproxy.cfg", OWN_PROXY)
    lab.exec(B, ["systemctl", "restart", "haproxy"])
    played = laptop.play("postgresql", check=False, postgresql_local_port=5000)
    refused = "listens on port 5000" in played.output and not played.changed
    report.expect(refused, "the playbook refuses a chosen port that is in use")

    report.expect(bool(laptop.play("postgresql", "--check").changed), "a check announces changes")
    session = Session(lab, A, target=postgresql.connection())
    before = maintenance.processes(lab, FIRST)
    output = laptop.play("postgresql").output
    report.expect(maintenance.processes(lab, FIRST) == before, "no server has restarted")
    report.expect(session.ask("show work_mem") == "7MB", "a session and a setting have stayed")
    report.expect(session.ask("show max_wal_size") == "1GB", "max_wal_size has its usual value")
    rules = session.ask("select count(*) from pg_hba_file_rules where auth_method = 'reject'")
    report.expect(rules == "1" and "now take effect" in output, "pg_hba from edit-config counts")
    session.close()
    reasons = "shared_buffers, track_commit_timestamp, the deadlines for connections"
    is_reported = f"{reasons}. Hint: run the playbook" in output
    report.expect(is_reported, "the run names the settings that need a restart")
    report.expect("postgresql_update" in output, "the run names the playbook for that restart")
    lab.exec(B, ["systemctl", "restart", "haproxy"])
    page = lab.exec(B, ["curl", "-s", "http://127.0.0.1:5000"]).stdout
    report.expect(page == "mine", "the operator's own HAProxy works as before")
    answer = postgresql.sql(lab, B, "select 1", target="host=localhost port=5001")
    report.expect(answer == "1" and "local port is 5001" in output, "b has the next free port")
    lab.exec(B, ["systemctl", "stop", "haproxy"])
    laptop.play("postgresql", "--limit", B, postgresql_local_port=5000)


def first_backup(lab: Lab, report: Report, laptop: Laptop) -> None:
    """Archiving begins only with the restart."""
    laptop.play("postgresql_update")
    primary = postgresql.wait_for_primary(lab, FIRST)
    report.note(backup.wait_for_check(lab, primary, "backup", backup.OK))


def bridges(lab: Lab, report: Report) -> None:
    """The bridges appear after the port has started."""
    for name in (B, C):
        for bridge, network in (("docker0", "172.17"), ("podman0", "10.88")):
            attach(lab, name, bridge, network)
            is_open = reaches(lab, name, bridge, f"{network}.0.1")
            report.expect(is_open, f"a container on {name}'s {bridge} reaches the database")
    attach(lab, B, "lan0", "192.168")
    rules = lab.exec(B, ["nft", "list", "ruleset"]).stdout
    lab.exec(B, ["nft", "flush", "ruleset"])
    for address in ("192.168.0.1", "172.17.0.1"):
        lab.exec(B, ["nsenter", "--net=/run/netns/lan0", "ping", "-c1", address])
        is_open = reaches(lab, B, "lan0", address)
        report.expect(not is_open, f"without a firewall, a neighbor gets nothing from {address}")
    lab.exec(B, ["nft", "-f", "-"], input=f"flush ruleset\n{rules}")


def guest(lab: Lab, report: Report, laptop: Laptop) -> None:
    """A guest of a follows docs/guests.md, and commits while the primary c is cut off."""
    guests.prepare(lab, A, FIRST)
    guests.add(lab, A)
    guests.connect(lab, A, GUEST)
    laptop.play(
        "postgresql",
        "--limit",
        A,
        postgresql_local_bridges=guests.database_bridges(),
        postgresql_users=[{"name": "app", "password": PASSWORD}],
        postgresql_databases=[{"name": "app", "owner": "app"}],
    )
    target = f"{guests.database_url()}?password={PASSWORD}"
    postgresql.sql(lab, GUEST, "create table commits (writer text, number integer)", target=target)
    postgresql.switch_over(lab, FIRST, C)
    writers = postgresql.start_writers(lab, [GUEST], target=target)
    lab.cut(C)
    postgresql.wait_for_primary(lab, (A, B))
    finish(report, writers, "the primary c is cut off from a guest")
    lab.heal(C)
    postgresql.wait_for_primary(lab, FIRST)


def bad_link(lab: Lab, report: Report) -> None:
    sessions = [Session(lab, name) for name in FIRST]
    for name in FIRST:
        lab.set_link(name, STANDARD)
    time.sleep(BAD_LINK_SECONDS)
    for name in FIRST:
        lab.set_link(name, SHORT)
    for session in sessions:
        report.expect(session.ask("select 1") == "1", "an idle session outlasts a slow, lossy link")
        session.close()


def patroni_hangs(lab: Lab, report: Report) -> None:
    """PostgreSQL keeps running there, and its commits would wait for a standby for ever."""
    old = postgresql.wait_for_primary(lab, FIRST)
    writers = postgresql.start_writers(lab, FIRST, target=LOCAL_PORT)
    send = ["systemctl", "kill", "--kill-whom=main", "patroni", "--signal"]
    lab.exec(old, [*send, "STOP"])
    postgresql.wait_for_primary(lab, [name for name in FIRST if name != old])
    finish(report, writers, f"Patroni hangs on {old}")
    lab.exec(old, [*send, "CONT"])
    postgresql.wait_for_primary(lab, FIRST)


def primary_cut_off(lab: Lab, report: Report) -> None:
    """One client has a session, and another is still connecting when the port drops the primary."""
    old = postgresql.wait_for_primary(lab, FIRST)
    others = [name for name in FIRST if name != old]
    writers = postgresql.start_writers(lab, others, target=LOCAL_PORT)
    lab.cut(old)
    late = [Writer(lab, name, target=LOCAL_PORT) for name in others]
    postgresql.wait_for_primary(lab, others)
    finish(report, writers + late, f"{old} is cut off")
    lab.heal(old)
    postgresql.wait_for_primary(lab, FIRST)


def client(lab: Lab, report: Report, laptop: Laptop) -> None:
    """d is a member without the database, and without the image's server packages."""
    lab.exec(D, ["dpkg", "--purge", "patroni", "postgresql", "postgresql-17"])
    join(lab)
    write_inventory(laptop, EVERYONE)
    inventory = json.loads(laptop.path(INVENTORY).read_text())
    inventory["postgresql"] = {"hosts": dict.fromkeys(FIRST)}
    inventory["postgresql_clients"] = {"hosts": {D: None}}
    laptop.path(INVENTORY).write_text(json.dumps(inventory))
    laptop.play("postgresql", "--limit", D)
    attach(lab, D, "podman0", "10.88")
    lab.wait(lambda: reaches(lab, D, "podman0", "10.88.0.1"), PATIENCE_SECONDS, "the port of d")
    report.note("a container on a member without the database reaches the database")


def fourth_host(lab: Lab, report: Report, laptop: Laptop) -> None:
    write_inventory(laptop, EVERYONE)
    output = laptop.play("postgresql").output
    report.expect("host=a.keel,b.keel,c.keel,d.keel " in output, "the run names all four hosts")
    switch_over(lab, report, D)
    switch_over(lab, report, A)


def new_address(lab: Lab, report: Report, laptop: Laptop) -> None:
    """d returns empty and with another address, as its replacement would."""
    old = etcdcluster.address(lab, D)
    postgresql.erase(lab, D)
    lab.exec(D, ["keel", "mesh", "leave", "--yes"])
    join(lab)
    report.expect(etcdcluster.address(lab, D) != old, "d has a new address")
    laptop.play("postgresql")
    switch_over(lab, report, D)


def join(lab: Lab) -> None:
    lab.exec(D, [*mesh.JOIN, "--no-etcd"], input=f"{mesh.invite(lab, A)}\n")
    mesh.wait_until_whole(lab, EVERYONE)


def switch_over(lab: Lab, report: Report, name: Name) -> None:
    writers = postgresql.start_writers(lab, FIRST, target=LOCAL_PORT)
    postgresql.switch_over(lab, EVERYONE, name)
    finish(report, writers, f"{name} becomes the primary")


def finish(report: Report, writers: list[Writer], event: str) -> None:
    """Expect that each writer commits again, and has lost nothing."""
    for writer in writers:
        writer.wait_for_commit()
        writer.stop()
        lost, pause = writer.lost(writer.name), writer.longest_pause()
        report.expect(not lost, f"{event}: {writer.name} paused {pause:.1f} s, and lost {lost}")
