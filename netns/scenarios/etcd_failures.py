"""When etcd keeps failing, the status quotes the reason of etcd, of the guard or of systemd. The
third member has a hardened host without ::1, on which etcd must work."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh

NAME = "etcd_failures"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
DROP_IN = "/etc/systemd/system/etcd.service.d/99-local.conf"
RESET_COUNT = "systemctl reset-failed etcd"
SAMPLES = 8
TRUNCATE = "truncate -s 12288 /var/lib/keel-etcd/data/member/snap/db"
DAMAGE = """\
db=/var/lib/keel-etcd/data/member/snap/db
dd if=/dev/zero of=$db bs=4096 seek=2 count=$(($(stat -c %s $db) / 4096 - 2)) conv=notrunc"""


def run(lab: Lab, report: Report) -> None:
    lab.exec(C, ["sysctl", "-q", "net.ipv6.conf.lo.disable_ipv6=1"])
    for step in (first_start, refused_by_guard, refused_by_systemd, damaged_database, truncated):
        step(lab, report)
        etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "repaired")


@contextlib.contextmanager
def unit_setting(lab: Lab, line: str) -> Iterator[None]:
    lab.put(C, DROP_IN, f"[Service]\n{line}\n")
    lab.exec(C, ["systemctl", "daemon-reload"])
    yield
    lab.exec(C, ["rm", DROP_IN])
    lab.exec(C, ["systemctl", "daemon-reload"])


def first_start(lab: Lab, report: Report) -> None:
    with unit_setting(lab, "Environment=ETCD_MAX_WALS=many"):
        mesh.join_all(lab, (A, B))
        mesh.join(lab, C, mesh.invite(lab, A))
        expect_reason(lab, report, "ETCD_MAX_WALS")


def refused_by_guard(lab: Lab, report: Report) -> None:
    with unit_setting(lab, "UnsetEnvironment=ETCD_PRE_VOTE"):
        etcdcluster.restart_around(lab, C, RESET_COUNT)
        expect_reason(lab, report, "no value for ETCD_PRE_VOTE")


def refused_by_systemd(lab: Lab, report: Report) -> None:
    with unit_setting(lab, "WorkingDirectory=/srv/missing"):
        etcdcluster.restart_around(lab, C, RESET_COUNT)
        expect_reason(lab, report, "CHDIR")


def damaged_database(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, C, f"{RESET_COUNT}; {DAMAGE}")
    expect_reason(lab, report, "its data is damaged")
    hints.expect_raised(lab, report, C, "etcd-down").type("keel mesh etcd recover", answer=C)


def truncated(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, C, f"{RESET_COUNT}; {TRUNCATE}")
    expect_reason(lab, report, "its data is damaged")
    tend = lab.exec(C, ["keel", "mesh", "etcd", "tend"], check=False).stderr
    report.expect(
        "keel mesh etcd recover" in " ".join(tend.split()), "the tend names the recovery too"
    )
    hints.expect_raised(lab, report, C, "etcd-down").type("keel mesh etcd recover", answer=C)


def expect_reason(lab: Lab, report: Report, reason: str) -> None:
    """Take several samples, so that they meet the unit in different phases of a retry."""

    def keeps_failing() -> bool:
        return int(lab.exec(C, ["systemctl", "show", "-P", "NRestarts", "etcd"]).stdout) >= 3

    def why_down() -> str:
        warnings = mesh.status(lab, C)["warnings"]
        return next((one["text"] for one in warnings if one["code"] == "etcd-down"), "")

    lab.wait(keeps_failing, PATIENCE_SECONDS, "three failed starts")
    texts = {why_down() for _ in range(SAMPLES)}
    report.expect(all(reason in text for text in texts), f"every status has the reason: {texts}")
