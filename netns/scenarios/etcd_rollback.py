"""Voters go back to snapshots of their machines, and no acknowledged write is lost.

b has joined as a learner. First one follower goes back by a minute, which no counter shows, while
the leader stays. Then b and c go back, and boot together beside a. They do so again while a's etcd
is stopped, so that a cannot win the election by chance. Next, a voter restarts beside a member with
a broken channel. Then c goes back and boots alone, after a write that b has missed. Finally a is
the last survivor, whose etcd does not start. It takes a snapshot, and resets the cluster.
"""

import time
from functools import partial

from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, fence, gone_back, hints
from netns.steps.disk_counters import age_disks, wait_for_count
from netns.steps.leaders import leader_of

NAME = "etcd_rollback"
LINK = "20ms,2ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
TIMERS = ("keel-mesh-sync.timer", "keel-mesh-etcd.timer", "keel-mesh-etcd-fast.timer")
KEYS = {f"kept/{number}": "acknowledged" for number in range(15)}


def run(lab: Lab, report: Report) -> None:
    snapshot = f"{lab.instance}-older"
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, B)
    try:
        follower_goes_back(lab, report, snapshot)
        most_go_back(lab, report, snapshot)
        beside_stopped_etcd(lab, report, snapshot)
        beside_broken_channel(lab, report)
        one_boots_alone(lab, report, snapshot)
    finally:
        forget_snapshot(snapshot)
    last_survivor(lab, report)


def follower_goes_back(lab: Lab, report: Report, snapshot: str) -> None:
    gone_back.make_leader(lab, A)
    wait_for_count(lab, C)
    lab.save(snapshot)
    keys = fence.write_keys(lab, A, "minute/", 5)
    lab.put_back(C, snapshot)
    lab.start(C)
    fence.expect_keys(lab, report, "minute/", keys)
    exits = guard_log(lab, C).count("Main process exited")
    report.expect(exits == 1, f"c has caught up without a command, after {exits} exit of etcd")
    report.expect(leader_of(lab, EVERYONE) == B, "b is the leader now")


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
    fence.expect_keys(lab, report, "kept/", KEYS)
    after = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "together")
    report.expect(after == before, "the cluster is the same, and needed no command")


def beside_stopped_etcd(lab: Lab, report: Report, snapshot: str) -> None:
    for name in (B, C):
        wait_for_count(lab, name)
    lab.save(snapshot)
    keys = fence.write_keys(lab, A, "newest/", 1)
    fence.hold_etcd(lab, A)
    for name in (B, C):
        lab.put_back(name, snapshot)
    lab.start(B, C)
    fence.expect_no_quorum(lab, report, (B, C))
    without_tables(lab, report)
    fence.expect_no_quorum(lab, report, (B, C))
    status = " ".join(lab.exec(B, ["keel", "mesh", "status"], check=False).stdout.split())
    report.expect("lacks writes of a" in status, f"the status on b names the witness: {status}")
    fence.release_etcd(lab, A)
    fence.expect_keys(lab, report, "newest/", keys)


def without_tables(lab: Lab, report: Report) -> None:
    """Nothing restores the tables of b and c for longer than an election takes."""
    restorers = ["keel-channel.socket", "keel-channel.service", *TIMERS]
    for name in (B, C):
        lab.exec(name, ["systemctl", "stop", *restorers])
    for name in (B, C):
        lab.exec(name, ["nft", "flush", "ruleset"])
    is_written = etcdcluster.put(lab, B, "early", "1")
    is_bare = not any(fence.is_raised(lab, name) for name in (B, C))
    report.expect(is_bare and not is_written, "b and c are no quorum without their tables either")
    for name in (B, C):
        lab.exec(name, ["systemctl", "restart", "nftables"])
        lab.wait(partial(fence.is_raised, lab, name), PATIENCE_SECONDS, "the table to return")
        lab.exec(name, ["systemctl", "restart", *restorers])


def beside_broken_channel(lab: Lab, report: Report) -> None:
    """c is off, so a is the only member that could answer b."""
    channel = ["keel-channel.socket", "keel-channel.service"]
    lab.kill(C)
    lab.exec(A, ["systemctl", "mask", "--runtime", "--now", *channel])
    began = time.time()
    lab.exec(B, ["systemctl", "restart", "etcd"], timeout=PATIENCE_SECONDS)
    report.note(f"b serves {time.time() - began:.0f} s after its restart")
    has_waited = "Waiting up to a minute" in guard_log(lab, B, f"--since=@{began:.3f}")
    report.expect(not has_waited, "the start guard has not waited for a's channel")
    lab.exec(A, ["systemctl", "unmask", "--runtime", *channel])
    lab.exec(A, ["systemctl", "start", *channel])
    lab.start(C)
    etcdcluster.wait_for_voters(lab, EVERYONE, PATIENCE_SECONDS)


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
