"""A forgotten `keel spec apply` shows in the diff and in the status. Then two running voters are
removed: d, which leads etcd and which b reaches only through a relay, and then b. Each says that
it was removed, and a plain leave cleans up.

In the mixed mesh, d has the previous release.
"""

from __future__ import annotations

import json
import time

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, etcdoptions, mesh, replacing

A, B, C, D = EVERYONE = names(4)

NAME = "remove_running"
LINK = "25ms,0ms,0%"
MEMBERS = 4
NAT = {B: Nat.RANDOM, D: Nat.RANDOM}
JOINED = True
MIXED = (A, B)


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    forgotten_apply(lab, report)
    ignored_quota(lab, report)
    key = replacing.create_key(lab, A, report.note)
    for name in (A, B):
        replacing.bring_key(lab, name, key)
    lab.exec(D, ["keel", "mesh", "etcd", "leader", D])
    paths = {member["name"]: member["path"] for member in mesh.status(lab, B)["members"]}
    report.expect(paths[D] == "relayed", "b reaches d through a relay")
    remove(lab, report, D, on=B)
    leave(lab, report, D)
    remove(lab, report, B, on=A)
    lab.reboot(B)
    leave(lab, report, B)
    etcdcluster.wait_for_write(lab, C, "after", "the removals", PATIENCE_SECONDS)


def forgotten_apply(lab: Lab, report: Report) -> None:
    etcdoptions.write(lab, B, "quota_mb: 512, election_ms: 3000")
    wanted = {"etcd.quota_mb": ["256", "512"], "etcd.election_ms": ["5000", "3000"]}

    def is_only_installed() -> bool:
        lab.exec(B, ["systemctl", "start", "keel-mesh-etcd.service"])
        return differences(lab) == wanted

    lab.wait(is_only_installed, PATIENCE_SECONDS, "the diff to show the values after the timer")
    report.expect(is_advised(lab), "the timer has run, and the status names the edit")
    shown = lab.exec(B, ["keel", "spec", "show"]).stderr
    report.expect("256 is in force" in shown, f"`spec show` has the running values: {shown!r}")
    etcdoptions.apply(lab, B)
    report.expect(not differences(lab) and not is_advised(lab), "`spec apply` ends both")
    shown = lab.exec(B, ["keel", "spec", "show"]).stderr
    report.expect("512 is in force (from this node's spec)" in shown, "etcd has the new quota")


def ignored_quota(lab: Lab, report: Report) -> None:
    drop_in = "/etc/systemd/system/etcd.service.d/override.conf"
    lab.put(B, drop_in, f"[Service]\nEnvironment=ETCD_QUOTA_BACKEND_BYTES={1 << 30}\n")
    lab.exec(B, ["systemctl", "daemon-reload"])
    found = differences(lab)
    report.expect(found == {"etcd.quota_mb": ["512", "512"]}, f"a drop-in differs too: {found}")
    lab.exec(B, ["rm", drop_in])
    lab.exec(B, ["systemctl", "daemon-reload"])


def differences(lab: Lab) -> dict[str, list[str]]:
    found = json.loads(lab.exec(B, ["keel", "diff", "--json"], check=False).stdout)
    return {row["name"]: [row["now"], row["wanted"]] for row in found["differences"]}


def is_advised(lab: Lab) -> bool:
    return any(one["code"] == "spec-not-applied" for one in mesh.status(lab, B)["advice"])


def remove(lab: Lab, report: Report, name: Name, *, on: Name) -> None:
    voters = len(etcdcluster.cluster(lab, C).members)
    key = lab.exec(name, ["wg", "show", "keel0", "public-key"]).stdout.strip()
    begun = time.monotonic()
    argv = ["keel", "mesh", "remove", name, "--key", replacing.KEY_FILE, "--json"]
    done = json.loads(lab.exec(on, argv, timeout=PATIENCE_SECONDS).stdout)
    took = time.monotonic() - begun
    report.expect(done["member_told"], f"{on} has removed {name} and told it, in {took:.0f} s")
    peers = lab.exec(on, ["wg", "show", "keel0", "peers"]).stdout
    report.expect(key not in peers, f"{on} has no tunnel to {name}")
    lab.wait(lambda: not runs_etcd(lab, name), PATIENCE_SECONDS, f"{name} to stop its etcd")

    def has_shrunk() -> bool:
        etcd = mesh.status(lab, on)["etcd"]
        healthy = [member for member in etcd["members"] if member["healthy"]]
        return bool(etcd["leader"]) and len(healthy) == etcd["voters"] == voters - 1

    lab.wait(has_shrunk, PATIENCE_SECONDS, f"etcd to serve without {name}")


def runs_etcd(lab: Lab, name: Name) -> bool:
    return lab.exec(name, ["systemctl", "show", "-P", "MainPID", "etcd"]).stdout.strip() != "0"


def leave(lab: Lab, report: Report, name: Name) -> None:
    codes = {warning["code"] for warning in mesh.status(lab, name)["warnings"]}
    text = lab.exec(name, ["keel", "mesh", "status"]).stdout
    report.expect(codes == {"node-removed"}, f"{name} says only that it was removed:\n{text}")
    begun = time.monotonic()
    lab.exec(name, ["keel", "mesh", "leave", "--yes"], timeout=PATIENCE_SECONDS)
    took = time.monotonic() - begun
    links = lab.exec(name, ["ls", "/sys/class/net"]).stdout.split()
    report.expect("keel0" not in links, f"a plain leave has cleaned up {name} in {took:.0f} s")
