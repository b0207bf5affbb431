"""Voters go back to snapshots of their machines, and no acknowledged write is lost.

First b and c go back by a minute, which no disk age shows, and boot together beside a. They do so
again while a's etcd is stopped, so that a cannot win the election by chance. Then c goes back and
boots alone, after a write that b has missed. Finally a is the last survivor, whose etcd does not
start. It takes a snapshot, and resets the cluster.
"""

import time

from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints
from netns.steps.disk_ages import age_disks, wait_for_count

NAME = "etcd_rollback"
LINK = "20ms,2ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
KEYS = {f"kept/{number}": "acknowledged" for number in range(15)}


def run(lab: Lab, report: Report) -> None:
    snapshot = f"{lab.instance}-older"
    etcdcluster.wait_for_voters(lab, EVERYONE)
    try:
        most_go_back(lab, report, snapshot)
        beside_stopped_etcd(lab, report, snapshot)
        one_boots_alone(lab, report, snapshot)
    finally:
        forget_snapshot(snapshot)
    last_survivor(lab, report)


def most_go_back(lab: Lab, report: Report, snapshot: str) -> None:
    for name in (B, C):
        wait_for_count(lab, name)
    lab.save(snapshot)
    before = etcdcluster.cluster(lab, A)
    for key, value in KEYS.items():
        etcdcluster.wait_for_write(lab, A, key, value, PATIENCE_SECONDS)
    for name in (B, C):
        lab.put_back(name, snapshot)
    lab.start(B, C)
    etcdcluster.wait_for_voters(lab, EVERYONE, PATIENCE_SECONDS)
    report.note(f"the start guard held back: {held_back(lab)}")
    for name in EVERYONE:
        report.expect(etcdcluster.get_all(lab, name, "kept/") == KEYS, f"{name} has all 15 keys")
    after = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "together")
    report.expect(after == before, "the cluster is the same, and needed no command")


def beside_stopped_etcd(lab: Lab, report: Report, snapshot: str) -> None:
    for name in (B, C):
        wait_for_count(lab, name)
    lab.save(snapshot)
    etcdcluster.wait_for_write(lab, A, "newest", "on a", PATIENCE_SECONDS)
    lab.exec(A, ["systemctl", "mask", "--runtime", "--now", "etcd"])  # A tend would start it.
    for name in (B, C):
        lab.put_back(name, snapshot)
    since = f"--since=@{time.time():.3f}"
    lab.start(B, C)
    lab.wait(lambda: bool(held_back(lab, since)), PATIENCE_SECONDS, "the guard to hold a voter")
    report.expect(not etcdcluster.put(lab, B, "early", "1"), "b and c are no quorum")
    lab.exec(A, ["systemctl", "unmask", "--runtime", "etcd"])
    lab.exec(A, ["systemctl", "start", "--no-block", "etcd"])
    etcdcluster.wait_for_voters(lab, EVERYONE, PATIENCE_SECONDS)
    for name in EVERYONE:
        report.expect(etcdcluster.get(lab, name, "newest") == "on a", f"{name} has a's write")


def held_back(lab: Lab, *options: str) -> list[Name]:
    return [name for name in (B, C) if "most voters lack writes" in guard_log(lab, name, *options)]


def one_boots_alone(lab: Lab, report: Report, snapshot: str) -> None:
    wait_for_count(lab, C)
    lab.save(snapshot)
    age_disks(lab, (C,))
    lab.exec(C, ["keel", "mesh", "sync"])  # b now has the proof.
    lab.kill(B)
    etcdcluster.wait_for_write(lab, A, "bare", "on a and c", PATIENCE_SECONDS)
    lab.kill(A)
    lab.put_back(C, snapshot)
    lab.start(C)
    wait_for_refusal(lab, C)
    lab.start(B)
    restored = hints.expect_raised(lab, report, C, "restored")
    report.expect(not etcdcluster.put(lab, B, "early", "1"), "b and c are no quorum")
    lab.start(A)
    etcdcluster.wait_for_write(lab, B, "later", "1", PATIENCE_SECONDS)
    report.expect(etcdcluster.get(lab, B, "bare") == "on a and c", "b has the write that it missed")
    report.note(restored.hint)


def last_survivor(lab: Lab, report: Report) -> None:
    lab.kill(*EVERYONE)
    lab.start(A)
    wait_for_refusal(lab, A)
    report.note(lab.exec(A, ["keel", "mesh", "status"], check=False).stdout)
    saved = lab.exec(A, ["keel", "mesh", "etcd", "reset", "--only-snapshot"]).stdout.strip()
    report.expect(saved.endswith(".db"), f"a has saved {saved}")
    reset = ["keel", "mesh", "etcd", "reset", "--dead", B, "--dead", C]
    lab.exec(A, reset, timeout=PATIENCE_SECONDS)
    report.expect(etcdcluster.get_all(lab, A, "kept/") == KEYS, "a serves all 15 keys alone")


def wait_for_refusal(lab: Lab, name: Name) -> None:
    def is_refused() -> bool:
        return "no other member of the cluster responds" in guard_log(lab, name)

    lab.wait(is_refused, PATIENCE_SECONDS, f"the start guard on {name} to refuse a start alone")


def guard_log(lab: Lab, name: Name, *options: str) -> str:
    return " ".join(lab.journal(name, *options, "-u", "etcd", "-o", "cat").split())
