"""A member without etcd names its site and uses etcd, while all voters run the previous release."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.scenario import Report
from netns.scenarios.mixed import install
from netns.scenarios.sites import EVERYONE, VOTERS, A, B, D, output, writes
from netns.steps import etcdcluster, mesh

NAME = "sites_mixed"
MEMBERS = 4
LINK = "5ms,0ms,0%"
IMAGE = "released"


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, VOTERS)
    install(lab, D)
    lab.put(D, "/etc/keel/spec.yaml", b"node: {name: d, site: home}\n")
    output(lab, D, "keel mesh join --no-etcd --token-file -", mesh.invite(lab, B))
    mesh.wait_until_whole(lab, EVERYONE)
    output(lab, D, "keel mesh etcd credentials app --owner nobody")
    report.expect(writes(lab, "mixed"), "etcdctl and a program on d write through the voters")
    report.expect(etcdcluster.get(lab, A, "app") == "mixed", "a reads the program's write")
    report.expect("d joined" in output(lab, D, "keel mesh log"), "d reads the members' logs")
    old = mesh.status(lab, A)
    report.expect((old["etcd"]["voters"], old["warnings"]) == (3, []), "a has no warning about d")
    install(lab, A)
    sites = [(site["name"], site["members"]) for site in mesh.status(lab, A)["sites"]]
    report.expect(sites == [("home", [D])], "after its upgrade, a knows the site of d")
