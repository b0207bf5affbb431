"""Debian's Patroni uses a certificate from keel, as the manual describes. Patroni keeps its leader
while the certificate is renewed, and while etcd's root is replaced. Only the owner of a certificate
can use it with etcdctl. The manual's Python example prints what the manual says."""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path

from netns import clock
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, manual, month

NAME = "programs"
LINK = "5ms,0ms,0%"
IMAGE = "patroni"

A, B, C = EVERYONE = names(3)
MANUAL = Path(__file__).parents[2] / "docs/applications.md"
COMMAND = ["keel", "mesh", "etcd", "credentials"]
PROVIDE = [*COMMAND, "patroni", "--owner", "postgres", "--run", "systemctl reload patroni"]
PLACE = "/etc/keel/credentials/patroni"
CONFIG = """\
scope: main
name: {name}
restapi: {{listen: "127.0.0.1:8008", connect_address: "127.0.0.1:8008"}}
bootstrap:
  dcs: {{ttl: 30, loop_wait: 5, retry_timeout: 10}}
  initdb: [{{encoding: UTF8}}, data-checksums]
postgresql:
  listen: "[::]:5432"
  connect_address: "[{address}]:5432"
  data_dir: /var/lib/postgresql/main
  bin_dir: /usr/lib/postgresql/17/bin
  authentication:
    superuser: {{username: postgres, password: lab}}
    replication: {{username: replicator, password: lab}}
  pg_hba: ["local all all trust", "host all all ::0/0 scram-sha-256",
    "host replication replicator ::0/0 scram-sha-256"]
{etcd3}"""


def run(lab: Lab, report: Report) -> None:
    created_a_month_ago(lab, report)
    for name in (A, B):
        patroni(lab, name)
    lab.wait(partial(streams, lab), PATIENCE_SECONDS, "b to follow a's PostgreSQL")
    leader = cluster(lab)
    report.expect(leader == {A: "leader", B: "replica"}, f"Patroni: {leader}")
    before, history, reloaded = serial(lab), timeline(lab), reloads(lab)
    month.return_to_today(lab, EVERYONE)
    lab.wait(lambda: after_a_pass(lab) != before, PATIENCE_SECONDS, "the certificate's renewal")
    lab.wait(lambda: reloads(lab) > reloaded, PATIENCE_SECONDS, "Patroni to reload")
    report.note(f"the certificate was renewed, and Patroni reloaded it: {serial(lab)}")
    for step in ("start", "drop-old"):  # each etcd restarts, so Patroni must reconnect
        found = etcdcluster.rotate(lab, A, step, "--follow")
    report.expect(found["phase"] == "idle", f"etcd has a new root: {found}")
    lab.wait(partial(streams, lab), PATIENCE_SECONDS, "b to follow a's PostgreSQL again")
    after = (cluster(lab), timeline(lab))
    report.expect(after == (leader, history), f"Patroni kept its leader: {after}")
    as_another_user(lab, report)
    exported_credential(lab, report)
    python_example(lab, report)


def example(begins: str) -> str:
    """Return the manual's code block that begins with this text."""
    blocks = re.findall(r"^```\n(.*?)^```$", manual.read(MANUAL), re.MULTILINE | re.DOTALL)
    (found,) = [one for one in blocks if one.startswith(begins)]
    return str(found)


def created_a_month_ago(lab: Lab, report: Report) -> None:
    """Create the mesh and Patroni's certificate on a, a month ago. b and c join 11 days later."""
    month.create_mesh(lab, EVERYONE)
    paths = lab.exec(A, clock.shifted(PROVIDE, month.MADE)).stdout.split()
    report.expect(paths[0] == f"{PLACE}/cert.pem", f"a's Patroni has its files: {paths}")
    month.form_cluster(lab, report, EVERYONE)
    lab.exec(B, clock.shifted(PROVIDE, month.FORMED))


def patroni(lab: Lab, name: Name) -> None:
    """Configure Patroni with the manual's etcd section and start it."""
    config = CONFIG.format(
        name=name, address=etcdcluster.address(lab, name), etcd3=example("etcd3:")
    )
    lab.put(name, "/etc/patroni/config.yml", config, mode=0o644)
    lab.exec(name, ["systemctl", "start", "patroni"])
    if name == A:
        lab.wait(lambda: cluster(lab).get(A) == "leader", PATIENCE_SECONDS, "a's Patroni to lead")


def cluster(lab: Lab) -> dict[Name, str]:
    """Return each member's role according to patronictl."""
    argv = ["patronictl", "-c", "/etc/patroni/config.yml", "list", "-f", "json"]
    output = lab.exec(A, argv, check=False).stdout
    return {one["Member"]: one["Role"].lower() for one in json.loads(output or "[]")}


def streams(lab: Lab) -> bool:
    query = "select count(*) from pg_stat_replication where state = 'streaming'"
    argv = ["runuser", "-u", "postgres", "--", "psql", "-Atc", query]
    return lab.exec(A, argv, check=False).stdout.strip() == "1"


def timeline(lab: Lab) -> str:
    """Return PostgreSQL's timeline, which increases with each new leader."""
    query = "select timeline_id from pg_control_checkpoint()"
    argv = ["runuser", "-u", "postgres", "--", "psql", "-Atc", query]
    return lab.exec(A, argv).stdout.strip()


def serial(lab: Lab) -> str:
    argv = ["openssl", "x509", "-noout", "-serial", "-in", f"{PLACE}/cert.pem"]
    return lab.exec(A, argv).stdout.strip()


def reloads(lab: Lab) -> int:
    return lab.journal(A, "-u", "patroni", "-o", "cat").lower().count("reload")


def after_a_pass(lab: Lab) -> str:
    lab.exec(A, ["systemctl", "start", "keel-mesh-etcd.service"])
    return serial(lab)


def as_another_user(lab: Lab, report: Report) -> None:
    """Run etcdctl as the manual describes. Only the certificate's owner can read the key."""
    etcdcluster.wait_for_write(lab, A, "greeting", "hello", PATIENCE_SECONDS)
    lab.exec(B, [*COMMAND, "backup", "--owner", "backup"])
    script = example("export ETCDCTL_ENDPOINTS")
    read = lab.exec(B, ["runuser", "-u", "backup", "--", "sh", "-euc", script]).stdout
    report.expect(read == "greeting\nhello\n", "etcdctl reads as the user `backup`")
    other = lab.exec(B, ["runuser", "-u", "games", "--", "sh", "-euc", script], check=False)
    report.expect(other.returncode != 0, "another user cannot use the certificate")
    lab.exec(B, [*COMMAND, "backup", "--revoke"])
    files = lab.exec(B, ["ls", "/etc/keel/credentials"]).stdout.split()
    report.expect(files == ["patroni"], "the revocation removes the files")


def exported_credential(lab: Lab, report: Report) -> None:
    """keel tests the files from --out against etcd, and etcdctl can use them."""
    notes = lab.exec(C, [*COMMAND, "laptop", "--out", "/root/laptop"]).stderr
    # If keel could not test the files, it says so in a note. There is no other note.
    report.expect("keel: " not in notes, f"keel tested the exported files: {notes!r}")
    script = example("export ETCDCTL_ENDPOINTS")
    script = script.replace("/etc/keel/credentials/backup", "/root/laptop")
    read = lab.exec(C, ["sh", "-euc", script]).stdout
    report.expect(read == "greeting\nhello\n", "etcdctl reads with the exported files")


def python_example(lab: Lab, report: Report) -> None:
    page = manual.read(MANUAL.with_name("python.md"))
    blocks = dict(re.findall(r"^```(python|text)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL))
    printed = lab.exec(C, ["python3", "-c", blocks["python"]]).stdout
    report.expect(printed == blocks["text"], f"the Python example prints: {printed}")
