"""Restores a snapshot as etcd's manual describes, first on one member and then on all.

`etcdutl snapshot restore` replaces the data directory. The guard must not start a second cluster.
The scenario follows each remedy that the hint names. At last every member of the cluster is lost,
and the commands of docs/reference-recovery.md bring the data into a new cluster.
"""

import base64
import json
import re
from functools import partial
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, manual, mesh, replacing

NAME = "etcd_textbook"
LINK = "5ms,0ms,0%"
MEMBERS = 6

A, B, C, D, E, F = names(6)
EVERYONE = (A, B, C)
MANUAL = Path(__file__).parents[2] / "docs/reference-recovery.md"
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
    mesh.join_all(lab, EVERYONE)
    key = mesh.recovery_key(lab)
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
    new_cluster_is_formed(lab, report, key)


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
    lab.exec(B, ["keel", "mesh", "etcd", "recover"], check=False)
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


def new_cluster_is_formed(lab: Lab, report: Report, key: str) -> None:
    """d joins after the signer's death, so it never runs etcd. e becomes a, and f becomes b."""
    lab.exec(B, ["keel", "mesh", "etcd", "backup", "now"])
    etcdcluster.wait_for_write(lab, B, "key", "the last write", PATIENCE_SECONDS)
    lab.kill(A)
    mesh.join(lab, D, mesh.invite(lab, B))
    lab.exec(D, etcdcluster.TEND, check=False)  # fetches the files of the recovery key
    lab.exec(B, ["keel", "mesh", "etcd", "reset", "--only-snapshot"])
    listed = json.loads(lab.exec(B, ["keel", "mesh", "etcd", "backup", "list", "--json"]).stdout)
    report.note(lab.exec(B, ["keel", "mesh", "etcd", "backup", "list"]).stdout)
    chosen = max(listed["snapshots"], key=lambda row: row["revision"])
    lab.put(E, SNAPSHOT, base64.b64decode(lab.exec(B, ["base64", chosen["path"]]).stdout))
    lab.kill(B)

    section = manual.read(MANUAL).partition("### No remaining member was in the cluster")[2]
    text = section.partition("\n#")[0].replace("recovery.key", replacing.KEY_FILE)
    lines = re.findall(r"`(keel [^`]+)`", text.replace("restore FILE", f"restore {SNAPSHOT}"))
    replace, join, trust, form, restore = (line.split() for line in lines)
    replacing.bring_key(lab, D, key)
    printed = lab.exec(D, [*replace, "--yes"]).stdout
    tokens = dict(line.split(": ") for line in printed.splitlines())
    for name, machine in ((A, E), (B, F)):
        lab.exec(machine, [*join, "--token-file", "-"], input=f"{tokens[name]}\n")
    for name in (D, F):
        lab.exec(name, trust)
    lab.exec(E, form)
    etcdcluster.wait_for_voters(lab, (D, E, F))
    lab.exec(E, restore)
    report.expect(etcdcluster.get(lab, D, "key") == "the last write", "d has the last write of b")


def expect_refusal(lab: Lab, report: Report, name: Name, cause: str) -> None:
    lab.wait(partial(has_logged, lab, name, cause), PATIENCE_SECONDS, f"{name}'s guard to refuse")
    report.expect(not etcdcluster.put(lab, name, "key", "lost"), f"{name} acknowledges no write")
    warnings = [one for one in mesh.status(lab, name)["warnings"] if cause in one["text"]]
    report.expect(len(warnings) == 1, f"status on {name}: {warnings}")


def has_logged(lab: Lab, name: Name, text: str) -> bool:
    return text in lab.journal(name, "-u", "etcd")
