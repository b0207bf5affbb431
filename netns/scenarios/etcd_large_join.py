"""A fourth member joins a cluster with 200 MB over the standard link, while a client writes.

The appliances have Debian's congestion control, with which the copy would take 45 minutes.
"""

from __future__ import annotations

import time
from functools import partial

from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import data_transfer, etcdcluster, mesh

NAME = "etcd_large_join"
LINK = "125ms,12.5ms,1%"
HEAVY = True
MEMBERS = 4

A, B, C, D = EVERYONE = names(4)
MEGABYTES = 200
COPY_SECONDS = 1200
SPEC = "/etc/keel/spec.yaml"


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        lab.set_link(name, SHORT)
    mesh.join_all(lab, (A, B, C))
    data_transfer.fill(lab, A, megabytes=MEGABYTES)
    data_transfer.outrun_log(lab, report, A)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    for name in EVERYONE:
        lab.set_link(name, STANDARD)

    term = data_transfer.etcd_status(lab, A)["raftTerm"]
    writer = data_transfer.Rewriter(lab, B, per_second=5)
    begun = time.monotonic()
    mesh.join(lab, D, mesh.invite(lab, A))
    copy = data_transfer.expect_shown(lab, report, at=A, member=D, source=A)
    report.expect(copy["total_bytes"] >= MEGABYTES << 20, "the copy has the whole database")
    lab.wait(partial(etcdcluster.is_voter, lab, D), COPY_SECONDS, "d to be a voter")
    report.note(f"d votes {time.monotonic() - begun:.0f} s after its invite")
    writer.judge(report)
    report.expect(
        data_transfer.etcd_status(lab, A)["raftTerm"] == term, "etcd has held no election"
    )
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "joined")
    turns_bbr_off(lab, report)


def turns_bbr_off(lab: Lab, report: Report) -> None:
    default = lab.exec(D, ["cat", "/proc/sys/net/ipv4/tcp_congestion_control"]).stdout.strip()
    report.expect(default != "bbr", f"the default of the host is still {default}")
    report.expect(algorithms(lab, D, default) == {"bbr"}, "etcd's connections use BBR")
    spec = lab.exec(D, ["cat", SPEC]).stdout
    lab.put(D, SPEC, spec.replace("network:\n", "network:\n  bbr: off\n"), mode=0o640)
    lab.exec(D, ["keel", "spec", "apply"])
    lab.reboot(D)
    etcdcluster.wait_for_voters(lab, (D,))
    report.expect(algorithms(lab, D, default) == {default}, f"with `bbr: off`, they use {default}")


def algorithms(lab: Lab, name: Name, default: str) -> set[str]:
    """Return the congestion controls of the connections from and to etcd's peer port."""
    peers = "( sport = :2380 or dport = :2380 )"
    words = lab.exec(name, ["ss", "-Htni", "state", "established", peers]).stdout.split()
    return {"bbr", default} & set(words)
