"""Two of three voters go back by a minute in a mesh of two releases, and no write is lost.

A voter of the previous release waits for its turn, and one of this release starts behind a fence.
The story has each mixture of the two, beside a witness whose etcd is stopped.
"""

from netns.images import sources
from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, fence, releases
from netns.steps.disk_counters import wait_for_count

NAME = "etcd_rollback_releases"
LINK = "20ms,2ms,0%"
IMAGE = sources.PREVIOUS.image
JOINED = True

A, B, C = EVERYONE = names(3)


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for upgraded in (A, B):
        releases.upgrade(lab, report, upgraded)
        lab.exec(upgraded, ["keel", "mesh", "sync"])
        for witness in (A, C):
            others_go_back(lab, report, witness, f"{upgraded}{witness}/")


def others_go_back(lab: Lab, report: Report, witness: Name, prefix: str) -> None:
    snapshot = f"{lab.instance}-older"
    restored = [name for name in EVERYONE if name != witness]
    for name in restored:
        wait_for_count(lab, name)
    lab.save(snapshot)
    try:
        keys = fence.write_keys(lab, witness, prefix, 3)
        fence.hold_etcd(lab, witness)
        for name in restored:
            lab.put_back(name, snapshot)
    finally:
        forget_snapshot(snapshot)
    lab.start(*restored)
    since_boot = ["systemctl", "show", "-P", "NRestarts,MainPID", "etcd"]

    def is_judged(name: Name) -> bool:
        return lab.exec(name, since_boot).stdout.split() != ["0", "0"]

    lab.wait(lambda: all(map(is_judged, restored)), PATIENCE_SECONDS, "both start guards")
    is_written = etcdcluster.put(lab, restored[0], "early", "1")
    report.expect(not is_written, f"{' and '.join(restored)} are no quorum without {witness}")
    fence.release_etcd(lab, witness)
    fence.expect_keys(lab, report, prefix, keys)
