"""Replaces etcd's root while a client keeps its old files, and again while a voter is off.

The operator acknowledges the new files with the openssl command that keel prints. The client that
still has the old files then fails, and `rotate-ca` lists it. A container's user gets the new files.

c is off during `replace-ca-now`, and starts etcd with the old root when it boots. keel must restart
that etcd without help.
"""

import re
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "rotation_offline"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
ETCD = ["keel", "mesh", "etcd"]
OLD, NEW = "/root/old", "/root/new"
CONTAINER = "/etc/keel/credentials/container"
UID = "4321"


def run(lab: Lab, report: Report) -> None:
    lab.exec(B, [*ETCD, "credentials", "laptop", "--out", OLD])
    lab.exec(B, [*ETCD, "credentials", "container", "--owner", UID])
    found = etcdcluster.rotate(lab, A, "start", "--follow")
    report.expect(found["phase"] == "awaiting-credentials", f"the rotation waits: {found}")
    acknowledge(lab, report)
    found = etcdcluster.rotate(lab, A, "--follow")
    report.expect(found["phase"] == "switched", f"the new root signs: {found}")
    old_client_is_listed(lab, report)
    log_level_hides_clients(lab, report)
    owner = lab.exec(B, ["stat", "-c", "%u", f"{CONTAINER}/key.pem"]).stdout.strip()
    report.expect(owner == UID and reads(lab, CONTAINER), f"the files of user {owner} work")
    voter_returns(lab, report)
    lab.exec(B, [*ETCD, "renew"])
    etcdcluster.expect_one_cluster(lab, report, (B, A, C), "renewed")


def acknowledge(lab: Lab, report: Report) -> None:
    lab.exec(B, [*ETCD, "credentials", "laptop", "--out", NEW])
    printed = lab.exec(A, [*ETCD, "rotate-ca"]).stdout
    (command,) = re.findall(r"`(openssl [^`]+)`", printed)
    output = lab.exec(B, ["sh", "-c", f"cd {NEW} && {command}"]).stdout
    fingerprint = output.strip().partition("=")[2]
    report.expect(fingerprint not in printed, f"keel prints no fingerprint, but `{command}`")
    lab.exec(B, [*ETCD, "credentials", "laptop", "--acknowledge", fingerprint])


def old_client_is_listed(lab: Lab, report: Report) -> None:
    report.expect(reads(lab, NEW), "a client with the new files reads")
    found = etcdcluster.rotate(lab, A)
    is_clean = found["refused_clients"] == found["not_checked"] == []
    report.expect(is_clean, f"no member has refused a client yet: {found}")
    report.expect(not reads(lab, OLD), "a client with the old files fails")
    lab.wait(
        lambda: bool(etcdcluster.rotate(lab, A)["refused_clients"]),
        PATIENCE_SECONDS,
        "the refused client to be listed",
    )
    printed = lab.exec(A, [*ETCD, "rotate-ca"]).stdout
    report.expect(f"{B} refused a client on {B}" in printed, f"the client is listed:\n{printed}")
    shown = lab.exec(C, ["keel", "mesh", "status"]).stdout
    report.expect("root rotation: switch" in shown, f"status on {C} shows the rotation")


def log_level_hides_clients(lab: Lab, report: Report) -> None:
    for level, unchecked in (("error", [C]), ("warn", [])):
        setting = f"[Service]\nEnvironment=ETCD_LOG_LEVEL={level}\n"
        lab.exec(C, ["systemctl", "edit", "etcd", "--stdin"], input=setting)
        lab.exec(C, [*ETCD, "restart"], timeout=PATIENCE_SECONDS)
        found = etcdcluster.rotate(lab, A)["not_checked"]
        report.expect(found == unchecked, f"with the log level {level}, not checked: {found}")


def voter_returns(lab: Lab, report: Report) -> None:
    lab.kill(C)
    lab.exec(A, [*ETCD, "replace-ca-now", "--confirm", A])
    lab.wait(partial(waits_only_for, lab, C), etcdcluster.ROTATION_SECONDS, "a and b to follow")
    report.note(f"status on {B} says that the rotation is waiting only for {C}")
    lab.start(C)
    found = mesh.status(lab, C)
    is_connected = all(member["state"] == "up" for member in found["members"])
    blamed = [wait for wait in found["etcd"]["waiting"] if wait["for"] == f"{A}, {B}"]
    warnings = [warning["text"] for warning in found["warnings"]]
    report.expect(not (is_connected and blamed), f"{C} blames no healthy member: {warnings}")
    seconds = lab.wait(
        partial(etcdcluster.is_voter, lab, C), etcdcluster.ROTATION_SECONDS, f"{C} to serve"
    )
    report.note(f"{C} serves {seconds:.0f} s after its boot")
    found = etcdcluster.rotate(lab, A, "--follow")
    report.expect(found["phase"] == "idle", f"only the third root is left: {found}")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "returned")


def waits_only_for(lab: Lab, name: Name) -> bool:
    rotation = mesh.status(lab, B)["rotation"] or {}
    return (rotation.get("phase"), rotation.get("waits_for")) == ("dropping", [name])


def reads(lab: Lab, directory: str) -> bool:
    """Whether a client on b reads from b's etcd with the files in this directory."""
    script = (
        f"cd {directory} && etcdctl --endpoints 'https://[::1]:2379' --command-timeout=10s"
        " --cacert ca.pem --cert cert.pem --key key.pem get x"
    )
    return lab.exec(B, ["sh", "-c", script], check=False).returncode == 0
