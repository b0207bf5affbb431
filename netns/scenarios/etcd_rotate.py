"""Replaces etcd's root over the bad link while a client writes.

No acknowledged write may be lost. The scenario reports the longest pause in writing, and compares
it with the pause during plain restarts. Afterwards etcd rejects the old root's certificates.

A second rotation is rolled back while b's etcd is stopped. Finally the root is replaced at once, as
after a theft of its key.
"""

import json
import time
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.writer import Writer

NAME = "etcd_rotate"
LINK = "125ms,12.5ms,1%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
RESTART_SECONDS = 600.0
OLD, NEW = "/root/old.pem", "/var/lib/keel/etcd/leaf/2/client.pem"


def run(lab: Lab, report: Report) -> None:
    writer = Writer(lab, B)
    restarts_alone(lab)
    report.note(f"longest pause in writing, three restarts: {writer.longest_pause():.1f} s")
    writer.judge(report, EVERYONE)
    lab.exec(B, ["cp", "-L", "/var/lib/keel/etcd/leaf/1/client.pem", OLD])
    writer = Writer(lab, B)
    begun = time.monotonic()
    found = etcdcluster.rotate(lab, A, "start", "--follow")
    report.expect(found["phase"] == "switched", f"the new root signs: {found}")
    found = etcdcluster.rotate(lab, A, "drop-old", "--follow")
    report.expect(found["phase"] == "idle", f"the old root is gone: {found}")
    report.note(
        f"the rotation took {time.monotonic() - begun:.0f} s without waits for the operator"
    )
    report.note(f"longest pause in writing, a whole rotation: {writer.longest_pause():.1f} s")
    writer.judge(report, EVERYONE)
    for name in EVERYONE:
        roots = accepted(lab, name)
        report.expect(roots == [f"{mesh_id(lab)} etcd root g2"], f"{name}'s etcd accepts {roots}")
    lab.wait(partial(reads_with, lab, NEW), PATIENCE_SECONDS, "a read with the new certificate")
    report.expect(not reads_with(lab, OLD), "etcd rejects a certificate of the old root")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "rotated")
    rolled_back(lab, report)
    at_once(lab, report)


def reads_with(lab: Lab, pem: str) -> bool:
    argv = ["sh", "-c", f"{ETCDCTL} --cert {pem} --key {pem} get x"]
    return lab.exec(B, argv, check=False).returncode == 0


def at_once(lab: Lab, report: Report) -> None:
    writer = Writer(lab, B)
    argv = ["keel", "mesh", "etcd", "replace-ca-now", "--confirm", A, "--follow", "--json"]
    found = json.loads(lab.exec(A, argv, timeout=RESTART_SECONDS).stdout)
    report.expect(found["phase"] == "idle", f"only the fourth root is left: {found}")
    report.note(
        f"longest pause in writing, the root replaced at once: {writer.longest_pause():.1f} s"
    )
    writer.judge(report, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "replaced at once")


def rolled_back(lab: Lab, report: Report) -> None:
    writer = Writer(lab, C)
    found = etcdcluster.rotate(lab, A, "start", "--follow")
    report.expect(found["phase"] == "switched", f"a third root signs: {found}")
    lab.exec(B, ["systemctl", "stop", "etcd.service"])
    found = etcdcluster.rotate(lab, A, "rollback")
    report.expect(found["phase"] == "rolling-back", f"the rollback has begun: {found}")
    lab.exec(B, ["systemctl", "start", "--no-block", "etcd.service"])
    found = etcdcluster.rotate(lab, A, "--follow")
    report.expect(found["phase"] == "idle", f"only the second root is left: {found}")
    report.note(
        f"longest pause in writing, a rotation and its rollback: {writer.longest_pause():.1f} s"
    )
    writer.judge(report, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "rolled back")


ETCDCTL = (
    "etcdctl --endpoints https://[::1]:2379 --cacert /var/lib/keel/etcd/trust.pem"
    " --command-timeout=5s"
)


def restarts_alone(lab: Lab) -> None:
    for name in EVERYONE:
        lab.wait(partial(restarted, lab, name), RESTART_SECONDS, f"{name} to restart its etcd")


def restarted(lab: Lab, name: Name) -> bool:
    return lab.exec(name, ["keel", "mesh", "etcd", "restart"], check=False).returncode == 0


def accepted(lab: Lab, name: Name) -> list[str]:
    """The roots that the running etcd names in a TLS handshake."""
    where = etcdcluster.address(lab, name)
    script = f"openssl s_client -connect '[{where}]:2379' </dev/null 2>/dev/null"
    output = lab.exec(name, ["sh", "-c", script], check=False).stdout
    _, _, listed = output.partition("Acceptable client certificate CA names\n")
    lines = [line for line in listed.splitlines() if " etcd root g" in line]
    return [line.rpartition("CN = ")[2].rpartition("CN=")[2] for line in lines]


def mesh_id(lab: Lab) -> str:
    return str(mesh.status(lab, A)["mesh"]["id"])
