"""Restores a snapshot as etcd's manual describes, first on one member and then on all.

`etcdutl snapshot restore` replaces the data directory. The guard must not start a second cluster.
The scenario follows each remedy that the hint names.
"""

import base64
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_textbook"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
DATA, SNAPSHOT = "/var/lib/keel-etcd/data", "/root/snapshot.db"
RESTORE = f"""\
export $(grep -E '^ETCD_(NAME|INITIAL_)' /etc/etcd/keel/etcd.env)
rm -rf {DATA}.old; mv {DATA} {DATA}.old
etcdutl snapshot restore {SNAPSHOT} --data-dir {DATA} %s
chown -R etcd: {DATA}"""
SAME_IDS = (
    "--name $ETCD_NAME --initial-cluster $ETCD_INITIAL_CLUSTER"
    " --initial-cluster-token $ETCD_INITIAL_CLUSTER_TOKEN"
    " --initial-advertise-peer-urls $ETCD_INITIAL_ADVERTISE_PEER_URLS"
)
DROP_IN = "/etc/systemd/system/etcd.service.d/override.conf"


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_write(lab, A, "key", "in the snapshot", PATIENCE_SECONDS)
    for name in EVERYONE:
        lab.exec(name, etcdcluster.TEND)
        etcdcluster.get(lab, name, "key")  # this member has applied the write
        etcdcluster.etcdctl(lab, name, "snapshot", "save", SNAPSHOT)
    etcdcluster.wait_for_write(lab, A, "key", "later", PATIENCE_SECONDS)
    harmful_setting(lab, report)
    original_is_moved_back(lab, report)
    member_is_replaced(lab, report)
    cluster_is_reset(lab, report)
    last_data_is_carried_over(lab, report)


def harmful_setting(lab: Lab, report: Report) -> None:
    lab.put(C, DROP_IN, "[Service]\nEnvironment=ETCD_ENABLE_V2=true\n")
    lab.exec(C, ["systemctl", "daemon-reload"])
    done = lab.exec(C, ["keel", "mesh", "etcd", "restart"], check=False)
    is_refused = done.returncode != 0 and "ETCD_ENABLE_V2" in done.stderr
    report.expect(is_refused and etcdcluster.is_voter(lab, C), "no restart with the v2 API")
    lab.exec(C, ["sh", "-c", f"rm {DROP_IN} && systemctl daemon-reload"])


def original_is_moved_back(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, C, RESTORE % "")
    expect_refusal(lab, report, C, "belongs to etcd cluster")
    lab.exec(C, ["sh", "-c", f"mv {DATA} {DATA}.restored && mv {DATA}.old {DATA}"])
    lab.exec(C, etcdcluster.TEND, check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    report.expect(etcdcluster.get(lab, C, "key") == "later", "c serves its own data again")


def member_is_replaced(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, B, RESTORE % SAME_IDS)
    expect_refusal(lab, report, B, "was restored from a snapshot without keel")
    lab.exec(B, ["keel", "mesh", "etcd", "recover", "--replace"], check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    report.expect(etcdcluster.get(lab, B, "key") == "later", "b has the other members' data")
    lab.exec(B, ["keel", "mesh", "etcd", "restore", SNAPSHOT])
    report.expect(etcdcluster.get(lab, C, "key") == "in the snapshot", "keel restores the snapshot")
    etcdcluster.wait_for_write(lab, A, "key", "later", PATIENCE_SECONDS)


def cluster_is_reset(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        etcdcluster.restart_around(lab, name, RESTORE % SAME_IDS)
    expect_refusal(lab, report, A, "was restored from a snapshot without keel")
    lab.put(A, "/var/lib/keel/etcd/reset.json", "{")
    lab.exec(A, etcdcluster.TEND, check=False)
    codes = {one["code"] for one in mesh.status(lab, A)["warnings"]}
    report.expect("state-damaged" in codes, "a damaged reset.json is moved aside")
    report.note(lab.exec(A, ["keel", "mesh", "etcd", "reset"]).stdout.strip())
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "whole")
    report.expect(etcdcluster.get(lab, C, "key") == "in the snapshot", "c has the restored data")


def last_data_is_carried_over(lab: Lab, report: Report) -> None:
    """Only c has data, and c is switched off. The hint names the manual's steps for that."""
    etcdcluster.wait_for_write(lab, C, "key", "in no snapshot", PATIENCE_SECONDS)
    for name in (A, B):
        wipe = f"systemctl stop etcd; rm -r {DATA}"
        lab.exec(name, etcdcluster.without_passes("sh", "-ec", wipe))
    lab.kill(C)
    reset = ["keel", "mesh", "etcd", "reset", "--dead", C]
    hint = " ".join(lab.exec(A, reset, check=False).stderr.split())
    report.expect("No running member has any data" in hint, hint)
    lab.start(C)
    saved = lab.exec(C, ["keel", "mesh", "etcd", "reset", "--only-snapshot"]).stdout.strip()
    lab.put(A, SNAPSHOT, base64.b64decode(lab.exec(C, ["base64", saved]).stdout))
    lab.kill(C)
    lab.exec(A, ["etcdutl", "snapshot", "restore", SNAPSHOT, "--data-dir", DATA])
    lab.exec(A, reset)
    etcdcluster.wait_for_voters(lab, (A, B))
    report.expect(etcdcluster.get(lab, B, "key") == "in no snapshot", "b has the last write of c")


def expect_refusal(lab: Lab, report: Report, name: Name, cause: str) -> None:
    lab.wait(partial(has_logged, lab, name, cause), PATIENCE_SECONDS, f"{name}'s guard to refuse")
    report.expect(not etcdcluster.put(lab, name, "key", "lost"), f"{name} acknowledges no write")
    warnings = [one for one in mesh.status(lab, name)["warnings"] if cause in one["text"]]
    report.expect(len(warnings) == 1, f"status on {name}: {warnings}")


def has_logged(lab: Lab, name: Name, text: str) -> bool:
    return text in lab.journal(name, "-u", "etcd")
