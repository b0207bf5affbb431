"""Two of four voters are switched off, and the operator does as keel says: removes neither, and has
the cluster back with its data when they are on again. Meanwhile all that a survivor holds is saved;
it is restored later. Then the data of one member is changed on its disk: it is found and named, and
replaced as the hint says.
"""

import re

from netns import etcdcluster, mesh
from netns.lab import Lab
from netns.process import PATIENCE_SECONDS
from netns.scenario import Report
from netns.topology import Name, names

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
    lab.kill(C, D)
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
    report.expect(kept, f"what {B} held without a quorum is there again, from {saved}")
    corrupted(lab, report)


def as_advised(lab: Lab, report: Report, name: Name) -> None:
    """The removal is refused; whatever the hint says is typed."""
    done = lab.exec(A, ["keel", "mesh", "remove", name], check=False)
    hint = done.stderr.splitlines()[-1]
    report.expect(done.returncode == REFUSED, f"`keel mesh remove {name}` is refused: {hint}")
    for advised in COMMAND.findall(hint):
        lab.exec(A, advised.split())


def corrupted(lab: Lab, report: Report) -> None:
    """etcd compares the members' data when it compacts, and does not say whose is wrong."""
    etcdcluster.wait_for_write(lab, A, "value", RIGHT, PATIENCE_SECONDS)
    lab.wait(lambda: etcdcluster.get(lab, C, "value") == RIGHT, PATIENCE_SECONDS, "c to have it")
    database = "/var/lib/keel-etcd/data/member/snap/db"
    etcdcluster.restart_around(
        lab, C, f"LC_ALL=C sed -i s/{RIGHT}/{WRONG}/ {database}; chown etcd: {database}"
    )
    etcdcluster.wait_for_voters(lab, [C])
    revision = etcdcluster.query(lab, A, "get", "value")["header"]["revision"]
    etcdcluster.etcdctl(lab, A, "compact", str(revision))
    hint = ""

    def is_told() -> bool:
        nonlocal hint
        found = mesh.status(lab, B)["warnings"]
        hint = next((one["remedy"] for one in found if one["code"] == "etcd-corrupt"), "")
        return " on c;" in hint

    lab.wait(is_told, PATIENCE_SECONDS, "b to name c as corrupt")
    refused = not etcdcluster.put(lab, A, "any", "thing")
    report.expect(refused, f"the cluster takes no writes, and status on b says: {hint}")

    def c_answers() -> bool:
        read = ("get", "value", "--consistency=s", "--command-timeout=3s")
        return etcdcluster.etcdctl(lab, C, *read, check=False).returncode == 0

    def is_stopped() -> bool:
        lab.exec(C, ["keel", "mesh", "etcd", "tend"], check=False)  # what its timer runs
        return not c_answers()

    lab.wait(is_stopped, PATIENCE_SECONDS, "c to stop its etcd")
    lab.exec(C, ["systemctl", "start", "etcd"], check=False)
    report.expect(not c_answers(), "c serves no wrong value any more")
    lab.wait(is_told, PATIENCE_SECONDS, "b to name c, whose etcd is stopped")
    codes = {one["code"] for one in mesh.status(lab, C)["warnings"]}
    report.expect("etcd-corrupt" in codes, f"c itself warns of {', '.join(sorted(codes))}")
    lab.exec(C, COMMAND.findall(hint)[0].split())
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.wait_for_write(lab, C, "any", "thing", PATIENCE_SECONDS)
    report.note("replaced, and the cluster takes writes again")
    lab.wait(lambda: len(hashes(lab)) == 1, PATIENCE_SECONDS, "all members to have the same data")
    read = etcdcluster.get(lab, C, "value")
    alarms = etcdcluster.etcdctl(lab, A, "alarm", "list").stdout.strip()
    report.expect(
        (read, alarms) == (RIGHT, ""), "the data is the same everywhere, and no alarm is left"
    )


def hashes(lab: Lab) -> set[int]:
    found = etcdcluster.query(lab, A, "endpoint", "hashkv", "--cluster")
    return {one["HashKV"]["hash"] for one in found}
