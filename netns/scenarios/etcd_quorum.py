"""The cluster loses its quorum, and later one member's data is corrupted.

First one voter is off, and another voter's etcd stalls. keel does not restart the stalled etcd
unless the operator declares that it hangs.

Two of four voters are switched off. keel refuses to remove them, and the scenario follows the hint.
The cluster has its data again when both voters return. A snapshot that a survivor took without a
quorum is restored afterwards.

Then one member's data is changed on its disk. keel names that member, and the hint replaces it.
"""

import json
import re

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_quorum"
LINK = "20ms,2ms,0%"
MEMBERS = 4
JOINED = True

A, B, C, D = EVERYONE = names(4)
REFUSED = 3
RIGHT, WRONG = "the-right-value", "a-wrong--value-"
COMMAND = re.compile("`(keel [^`]+)`")


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.wait_for_write(lab, A, "early", "kept", PATIENCE_SECONDS)
    lab.kill(D)
    stalled(lab, report)
    lab.kill(C)
    for name in (C, D):
        as_advised(lab, report, name)
    saved = lab.exec(B, ["keel", "mesh", "etcd", "reset", "--only-snapshot"]).stdout.strip()
    lab.start(C, D)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "late")
    for name in EVERYONE:
        report.expect(etcdcluster.get(lab, name, "early") == "kept", f"{name} has the data")
    etcdcluster.etcdctl(lab, B, "del", "early")
    lab.exec(B, ["keel", "mesh", "etcd", "restore", saved])
    kept = etcdcluster.get(lab, D, "early") == "kept"
    report.expect(kept, f"{saved}, which {B} took without a quorum, restores the key")
    corrupted(lab, report)


def stalled(lab: Lab, report: Report) -> None:
    """b's etcd is stopped by a signal: first for 8 s, and then for good."""

    def process() -> str:
        return lab.exec(B, ["systemctl", "show", "-P", "MainPID", "etcd"]).stdout.strip()

    etcdcluster.wait_for_write(lab, B, "stall", "before", PATIENCE_SECONDS)
    before = process()
    restart = "keel mesh etcd restart --json"
    scripts = (
        f"kill -STOP {before}; (sleep 8; kill -CONT {before}) & {restart}",
        f"kill -STOP {before}; {restart}",
    )
    for script in scripts:
        done = lab.exec(B, ["sh", "-c", script], check=False, timeout=4 * PATIENCE_SECONDS)
        refusal = json.loads(done.stdout)
        is_refused = refusal.get("rule") == "restart-not-now" and process() == before
        report.expect(is_refused, f"`{script}` leaves etcd alone: {refusal}")
    lab.exec(B, COMMAND.findall(refusal["remedy"])[-1].split(), timeout=4 * PATIENCE_SECONDS)
    report.expect(process() != before, "the hint restarts the etcd that hangs")
    etcdcluster.wait_for_write(lab, B, "stall", "after", PATIENCE_SECONDS)


def as_advised(lab: Lab, report: Report, name: Name) -> None:
    """The removal is refused. Run every command that the hint names."""
    done = lab.exec(A, ["keel", "mesh", "remove", name], check=False)
    hint = done.stderr.splitlines()[-1]
    report.expect(done.returncode == REFUSED, f"`keel mesh remove {name}` is refused: {hint}")
    for advised in COMMAND.findall(hint):
        lab.exec(A, advised.split())


def corrupted(lab: Lab, report: Report) -> None:
    """etcd compares the members' data when it compacts, but does not name the corrupt member."""
    etcdcluster.wait_for_write(lab, A, "value", RIGHT, PATIENCE_SECONDS)
    # The start guard would notice a wrong value in the last write.
    etcdcluster.wait_for_write(lab, C, "last", "1", PATIENCE_SECONDS)
    database = "/var/lib/keel-etcd/data/member/snap/db"
    etcdcluster.restart_around(
        lab, C, f"LC_ALL=C sed -i s/{RIGHT}/{WRONG}/ {database}; chown etcd: {database}"
    )
    etcdcluster.wait_for_voters(lab, [C])
    revision = etcdcluster.query(lab, A, "get", "value")["header"]["revision"]
    etcdcluster.etcdctl(lab, A, "compact", str(revision))
    hint = ""

    def names_c() -> bool:
        nonlocal hint
        found = mesh.status(lab, B)["warnings"]
        hint = next((one["remedy"] for one in found if one["code"] == "etcd-corrupt"), "")
        return "recover` on c." in hint

    lab.wait(names_c, PATIENCE_SECONDS, "b to name c as corrupt")
    refused = not etcdcluster.put(lab, A, "any", "thing")
    report.expect(refused, f"the cluster accepts no writes, and the hint on b is: {hint}")

    def c_answers() -> bool:
        read = ("get", "value", "--consistency=s", "--command-timeout=3s")
        return etcdcluster.etcdctl(lab, C, *read, check=False).returncode == 0

    def is_stopped() -> bool:
        lab.exec(C, ["keel", "mesh", "etcd", "tend"], check=False)  # as the etcd timer does
        return not c_answers()

    lab.wait(is_stopped, PATIENCE_SECONDS, "c to stop its etcd")
    lab.exec(C, ["systemctl", "start", "etcd"], check=False)
    report.expect(not c_answers(), "c does not serve the wrong value")
    lab.wait(names_c, PATIENCE_SECONDS, "b to name c, whose etcd is stopped")
    codes = {one["code"] for one in mesh.status(lab, C)["warnings"]}
    report.expect("etcd-corrupt" in codes, f"c itself warns of {', '.join(sorted(codes))}")
    lab.exec(C, COMMAND.findall(hint)[0].split())
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.wait_for_write(lab, C, "any", "thing", PATIENCE_SECONDS)
    report.note("c is replaced, and the cluster accepts writes again")
    lab.wait(lambda: len(hashes(lab)) == 1, PATIENCE_SECONDS, "all members to have the same data")
    read = etcdcluster.get(lab, C, "value")
    alarms = etcdcluster.etcdctl(lab, A, "alarm", "list").stdout.strip()
    report.expect(
        (read, alarms) == (RIGHT, ""), "the data is the same everywhere, and no alarm is left"
    )


def hashes(lab: Lab) -> set[int]:
    found = etcdcluster.query(lab, A, "endpoint", "hashkv", "--cluster")
    return {one["HashKV"]["hash"] for one in found}
