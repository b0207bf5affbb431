"""A node with Debian 12's etcd 3.4 joins a mesh whose cluster runs 3.5.

The signer does not add the node as a learner, and status names the version to install. With that
version the node becomes a voter. The voter then loses its data and is downgraded to 3.4. keel
refuses to replace it, and changes nothing.
"""

import re

from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, repository

NAME = "etcd_series"
LINK = "5ms,0ms,0%"
LAYERS = ("older",)
MEMBERS = 4

EVERYONE = names(4)
A, B, C, D = EVERYONE


def run(lab: Lab, report: Report) -> None:
    install_older(lab, D)
    mesh.join_all(lab, (A, B, C))
    before = etcdcluster.cluster(lab, A)
    mesh.join(lab, D, mesh.invite(lab, A))

    def is_decided() -> bool:
        for name in (A, D):
            lab.exec(name, etcdcluster.TEND, check=False)
        return bool(install_hint(lab)) or etcdcluster.cluster(lab, A) != before

    lab.wait(is_decided, PATIENCE_SECONDS, "the signer to decide about d")
    report.expect(etcdcluster.cluster(lab, A) == before, "d was not added as a learner")
    hint = install_hint(lab)
    report.note(f"the hint on d: {hint}")
    install_named(lab, D, hint)
    lab.exec(A, etcdcluster.TEND, check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "with d")
    replacement(lab, report)


def replacement(lab: Lab, report: Report) -> None:
    before = etcdcluster.cluster(lab, A)
    etcdcluster.restart_around(lab, D, "rm -r /var/lib/keel-etcd/data")
    install_older(lab, D)
    recover = ["keel", "mesh", "etcd", "recover"]
    done = lab.exec(D, recover, check=False)
    report.expect(done.returncode == 3 and "has etcd 3.4" in done.stderr, done.stderr)
    report.expect(etcdcluster.cluster(lab, A) == before, "the refusal changed no member of etcd")
    install_named(lab, D, done.stderr)
    lab.exec(D, recover, check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "with d again")


def install_hint(lab: Lab) -> str:
    hints = (warning["remedy"] for warning in mesh.status(lab, D)["warnings"])
    return next((hint for hint in hints if "apt-get install" in hint), "")


def install_older(lab: Lab, name: Name) -> None:
    """keel-overlay-etcd depends on 3.5, but an installation with pip has no such dependency."""
    lab.put_tree(name, image.layer("older") / "repo", "/srv/older")
    script = "SYSTEMD_OFFLINE=1 dpkg --force-depends --force-confold --install /srv/older/*.deb"
    lab.exec(name, ["sh", "-c", script], timeout=repository.APT_SECONDS)


def install_named(lab: Lab, name: Name, hint: str) -> None:
    """Run the hint's apt-get command."""
    repository.offer(lab, name)
    (command,) = re.findall(r"`(apt-get install .*?)`", hint)
    lab.exec(name, ["sh", "-c", command], input="y\n", timeout=repository.APT_SECONDS)
