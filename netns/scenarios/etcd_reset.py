"""Two of three machines are destroyed while a client writes, and the third resets the cluster.

The new cluster must have every acknowledged write, and none of a revoked program. Two new machines
join. The old machines are then switched on together, and must not form a second cluster. Finally, a
snapshot of the new cluster is restored.
"""

import json
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, parse_quality
from netns.scenario import SHORT, Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_reset"
LINK = "5ms,0ms,0%"
MEMBERS = 5

A, B, C, D, E = EVERYONE = names(5)
FAR = parse_quality("100ms,0ms,0%")
"""The delay makes the survivor learn of commits late. Without loss, it still has every entry."""
BATCH = 100
"""etcd accepts at most 128 changes in one transaction."""
KEYS = 20_000
WRITERS = 10
ACKED, STOP = "/run/reset-acked", "/run/reset-stop"
WRITE = f"""\
{etcdcluster.ENV}\
export ETCDCTL_ENDPOINTS="$2"
number=0
until [ -e {STOP} ]; do
  number=$((number + 1))
  {{
    echo
    seq {BATCH} | sed "s/.*/put load-$1-$number-& $1-$number/"
    printf '\\n\\n'
  }} | timeout -s KILL 8 etcdctl --command-timeout=6s txn 2>/dev/null | grep -q SUCCESS &&
    echo "$1-$number" >>{ACKED}
done
"""
REVOKED = "/root/revoked"
PAUSED_RESET = f"""\
keel mesh etcd reset --dead {B} --dead {C} &
until [ -e /run/systemd/transient/keel-snapshot-etcd.service ]; do
  kill -0 $! || exit
  sleep 0.01
done
kill -STOP $!
(
  {etcdcluster.ENV}\
  export ETCDCTL_ENDPOINTS='https://[::1]:2399'
  etcdctl --dial-timeout=60s --command-timeout=60s get any && echo "keel's certificate reads"
  export ETCDCTL_CERT={REVOKED}/cert.pem ETCDCTL_KEY={REVOKED}/key.pem
  etcdctl put revoked write
)
kill -CONT $!
wait $!
"""
"""Pauses the reset while its temporary etcd runs, and tries both certificates on that etcd."""


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, (A, B, C))
    etcdcluster.rejoin_as_learner(lab, C)
    old = etcdcluster.cluster(lab, A)
    revoke_a_program(lab)
    acked = destroyed_under_a_writer(lab, report)
    result = lab.exec(A, ["keel", "mesh", "etcd", "reset", "--dry-run"], check=False)
    report.expect(
        "--dead b --dead c" in result.stderr, f"the dry run: {result.stdout}{result.stderr}"
    )
    reset_beside_a_revoked_program(lab, report)
    judge(lab, report, A, acked)
    for name in (D, E):
        mesh.join(lab, name, mesh.invite(lab, A))
    lab.start(B, C)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    new = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "whole")
    report.expect(new.identity != old.identity, "the new and the old machines are in a new cluster")
    for name in (B, C):
        started = lab.journal(name, "-u", "etcd", "-b", "-o", "cat")
        never = new.identity in started and old.identity not in started
        report.expect(never, f"{name}: its etcd was not started for the old cluster again")
    judge(lab, report, E, acked)
    restored_after_the_reset(lab, report, E)
    judge(lab, report, A, acked)


def revoke_a_program(lab: Lab) -> None:
    credentials = ["keel", "mesh", "etcd", "credentials", "program"]
    lab.exec(A, [*credentials, "--out", "/root/program"])
    lab.exec(A, ["cp", "--recursive", "--dereference", "/root/program", REVOKED])
    lab.exec(A, [*credentials, "--revoke"])


def reset_beside_a_revoked_program(lab: Lab, report: Report) -> None:
    output = lab.exec(A, ["sh", "-c", PAUSED_RESET]).stdout
    report.expect("keel's certificate reads" in output, output.strip())
    report.expect(etcdcluster.get(lab, A, "revoked") is None, "the revoked program wrote nothing")
    logged = lab.journal(A, "-u", "keel-snapshot-etcd", "-o", "cat")
    report.expect("revoked" in logged, "the temporary etcd has refused that program as revoked")


def restored_after_the_reset(lab: Lab, report: Report, name: Name) -> None:
    """Restore deleted keys from a snapshot of the new cluster, first in part and then in full."""

    def keel(*words: str) -> dict[str, Any]:
        argv = ["keel", "mesh", "etcd", *words, "--json"]
        answer: dict[str, Any] = json.loads(lab.exec(name, argv).stdout)
        return answer

    def restore(file: str, *options: str) -> tuple[tuple[int, ...], str]:
        answer = keel("restore", file, *options)
        return tuple(answer[kind] for kind in ("back", "changed", "deleted")), answer["before"]

    for key in ("app/gone", "app/changed", "other"):
        etcdcluster.etcdctl(lab, name, "put", key, "old")
    file = keel("backup", "now")["path"]
    for words in ("del app/gone", "del other", "put app/changed new", "put app/new new"):
        etcdcluster.etcdctl(lab, name, *words.split())
    counts, _ = restore(file, "--prefix", "app/", "--only-missing")
    report.expect(counts == (1, 0, 0), f"one missing key is restored after the reset: {counts}")
    counts, undo = restore(file)
    report.expect(counts == (1, 1, 1), f"the whole snapshot is restored: {counts}")
    counts, _ = restore(undo)
    report.expect(counts == (1, 1, 1), f"that restore is undone: {counts}")
    listed = keel("backup", "list")["snapshots"]
    report.expect(not any(row["problem"] for row in listed), "keel has read every snapshot")


def destroyed_under_a_writer(lab: Lab, report: Report) -> set[str]:
    """Destroy the leader and a follower under load, and return the acknowledged batches."""
    moved = lab.exec(A, ["keel", "mesh", "etcd", "leader", B])
    report.note(moved.stdout.strip())
    for name in (A, B, C):
        lab.set_link(name, FAR)
    endpoint = f"https://[{etcdcluster.address(lab, B)}]:2379"
    writers = [
        lab.popen(A, ["sh", "-c", WRITE, "write", str(one), endpoint]) for one in range(WRITERS)
    ]
    wanted = KEYS // BATCH
    enough = partial(has_acked, lab, wanted)
    lab.wait(enough, PATIENCE_SECONDS, f"{KEYS} keys to be acknowledged")
    lab.kill(B, C)
    lab.exec(A, ["touch", STOP])
    for one in writers:
        one.communicate(timeout=PATIENCE_SECONDS)
    for name in EVERYONE:
        lab.set_link(name, SHORT)
    found = acknowledged(lab)
    report.expect(len(found) >= wanted, f"{len(found) * BATCH} keys were acknowledged")
    return found


def acknowledged(lab: Lab) -> set[str]:
    return set(lab.exec(A, ["cat", ACKED], check=False).stdout.split())


def has_acked(lab: Lab, batches: int) -> bool:
    return len(acknowledged(lab)) >= batches


def judge(lab: Lab, report: Report, name: Name, acked: set[str]) -> None:
    """Check that the member has every key of every acknowledged transaction."""
    output = etcdcluster.etcdctl(lab, name, "get", "load-", "--prefix", "--keys-only").stdout
    found = set(output.split())
    lost = [
        f"load-{batch}-{key}"
        for batch in acked
        for key in range(1, BATCH + 1)
        if f"load-{batch}-{key}" not in found
    ]
    report.expect(not lost, f"{len(acked) * BATCH} acknowledged keys read through {name}")
