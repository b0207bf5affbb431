"""Members and signers of keel 0.2 and of this release accept each other's certificates for etcd's
client port. A member gets NAME.keel in the first pass after both were upgraded."""

from __future__ import annotations

import re
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.scenarios.mixed import run_passes, upgrade
from netns.scenarios.names import expect_certified, expect_names
from netns.steps import etcdcluster, keptstate

NAME = "names_upgrade"
LINK = "5ms,0ms,0%"
IMAGE = "released-0.2"

A, B, C = EVERYONE = keptstate.MEMBERS
"""a is the signer."""
STORED = "/var/lib/keel/etcd/server"
DESCRIBE = ["openssl", "x509", "-noout", "-serial", "-ext", "subjectAltName", "-in"]


def run(lab: Lab, report: Report) -> None:
    keptstate.RELEASE_0_2.restore(lab, report)
    upgrade(lab, report, C)
    renewed = renew(lab, C)
    report.expect(C in renewed and "c.keel" not in renewed, f"the old signer gave c {renewed}")

    upgrade(lab, report, A)
    renewed = renew(lab, B)
    report.expect(B in renewed and "b.keel" not in renewed, f"the old b has accepted {renewed}")
    expect_certified(lab, report, A, "b")
    run_passes(lab, C)
    expect_certified(lab, report, A, "c.keel")

    upgrade(lab, report, B)
    for name in (B, A):
        run_passes(lab, name)
    expect_names(lab, report, {name: name for name in EVERYONE})
    for name in EVERYONE:
        expect_certified(lab, report, C, f"{name}.keel")
        keptstate.RELEASE_0_2.expect_keys(lab, report, name)


def installed(lab: Lab, name: Name) -> str:
    return lab.exec(name, [*DESCRIBE, "/etc/etcd/keel/server.pem"]).stdout


def renew(lab: Lab, name: Name) -> list[str]:
    """Make the member request a new certificate, and return the DNS names that it installs."""
    before = installed(lab, name)
    lab.exec(name, etcdcluster.without_passes("rm", "-rf", STORED))
    lab.wait(partial(is_new, lab, name, before), PATIENCE_SECONDS, f"a new certificate on {name}")
    return re.findall(r"DNS:([^,\s]+)", installed(lab, name))


def is_new(lab: Lab, name: Name, before: str) -> bool:
    run_passes(lab, name)
    now = installed(lab, name)
    return now != before and "DNS:" in now
