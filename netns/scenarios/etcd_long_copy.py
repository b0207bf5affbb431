"""A voter copies 42 MB at 60 kB/s, while a program writes 50 times a second.

The copy outlasts systemd's ten minutes, and the leader's file nears its quota. A second copy is
ended by the hint, after the quota has stopped the writes. A start that hangs is still reported.
"""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import alerts, data_transfer, etcdcluster, etcdoptions, hints, mesh
from netns.steps.data_transfer import NARROW

NAME = "etcd_long_copy"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
MEGABYTES = 42
COPY_SECONDS = 1800
ETCD = ("keel", "mesh", "etcd")
CRASHING = """\
[Unit]
Wants=etcd.service
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/false
Restart=always
RestartSec=200ms
"""
BLOCK = """\
table inet block {
  chain input { type filter hook input priority 0; tcp dport 2380 drop; tcp sport 2380 drop; }
}
"""


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        etcdoptions.shrink_quota(lab, name, 64)
    mesh.join_all(lab, EVERYONE)
    alerts.add_channel(lab, A)
    lab.exec(A, [*ETCD, "leader", A])
    receives_the_log(lab, report)
    copies_for_long(lab, report)
    ends_a_copy(lab, report)
    recovers(lab, report)
    start_hangs(lab, report)


def receives_the_log(lab: Lab, report: Report) -> None:
    lab.kill(C)
    data_transfer.fill(lab, A, megabytes=MEGABYTES)
    lab.set_link(C, replace(STANDARD, rate=1_000_000))
    lab.start(C)
    data_transfer.expect_shown(lab, report, at=C, member=C, source=A)
    lab.kill(C)


def copies_for_long(lab: Lab, report: Report) -> None:
    data_transfer.outrun_log(lab, report, A)
    etcdcluster.etcdctl(lab, A, "defrag")  # Free pages would keep the file from growing.
    writer = data_transfer.Rewriter(lab, A, per_second=50)
    lab.set_link(C, NARROW)
    lab.start(C)
    for name in (C, B):
        data_transfer.expect_shown(lab, report, at=name, member=C, source=A)
    start = unit(lab, "InvocationID")
    for command in ("recover", "restart"):
        done = lab.exec(C, [*ETCD, command], check=False)
        shows = "copying the data from a" in done.stdout + done.stderr
        report.expect(shows, f"`{command}` shows the copy")

    lab.wait(lambda: not unit(lab, "Job"), COPY_SECONDS, "systemd to stop waiting for etcd")
    report.expect(unit(lab, "ActiveState") == "activating", "c still copies after ten minutes")
    boot = lab.exec(C, ["systemctl", "is-system-running", "--wait"]).stdout.strip()
    report.expect(boot == "running", "the boot of c has ended")
    codes = hints.codes(lab, C)
    report.expect("etcd-starting" in codes and "etcd-down" not in codes, f"c reports {codes}")

    warning = hints.expect_raised(lab, report, A, "etcd-fills")
    report.expect(warning.hint.startswith("pause the programs"), "the hint concerns the copy")
    lab.wait(partial(has_alerted, lab), 2 * PATIENCE_SECONDS, "the alert")
    writer.judge(report)
    lab.wait(partial(has_database, lab), COPY_SECONDS, "the end of the copy")
    report.note("c has the whole database")
    resends_the_log(lab, report)
    report.expect(unit(lab, "InvocationID") == start, "c serves, and its etcd was started once")


def has_database(lab: Lab) -> bool:
    return "applied snapshot" in lab.journal(C, "-u", "etcd", "-o", "cat")


def resends_the_log(lab: Lab, report: Report) -> None:
    """etcd now repeats the first megabyte of the missed writes, for over 20 minutes on this link.

    docs/upkeep.md states that limit. The hint must name the link.
    """
    warning = hints.expect_raised(lab, report, C, "etcd-down")
    report.expect("narrow link" in warning.hint, "the hint names the link")
    lab.set_link(C, SHORT)
    warning.expect_cleared()
    lab.set_link(C, NARROW)


def has_alerted(lab: Lab) -> bool:
    return any(alert.code == "etcd-fills" for alert in alerts.delivered(lab, A))


def ends_a_copy(lab: Lab, report: Report) -> None:
    """This time c keeps running, and misses the writes during an outage."""
    lab.cut(C)
    data_transfer.outrun_log(lab, report, A)
    lab.heal(C)
    data_transfer.expect_shown(lab, report, at=C, member=C, source=A)
    report.expect("etcd-down" not in hints.codes(lab, C), "c is not down")
    data_transfer.overfill(lab, A)
    full = hints.expect_raised(lab, report, A, "etcd-full")
    etcdcluster.etcdctl(lab, A, "del", "--prefix", "large/")
    refusal = json.loads(lab.exec(A, [*ETCD, "defrag", "--json"], check=False).stdout)
    report.expect(refusal.get("rule") == "space-copying", f"defrag refuses: {refusal}")

    hint = replace(full, hint=refusal["remedy"])
    hint.type("systemctl mask", on=C)
    full.type("keel mesh etcd defrag")
    report.expect(etcdcluster.put(lab, A, "room", "again"), "the cluster accepts writes again")
    hint.type("systemctl unmask", on=C)
    lab.wait(partial(etcdcluster.is_voter, lab, C), 2 * PATIENCE_SECONDS, "c to serve")


def recovers(lab: Lab, report: Report) -> None:
    data_transfer.fill(lab, A, megabytes=2)
    etcdcluster.restart_around(lab, C, "rm -r /var/lib/keel-etcd/data")
    output = hints.on_terminal(lab, C, "keel mesh etcd recover")
    shows = "copying the data from a" in output and "has copied the data" in output
    report.expect(shows, "`recover` shows the copy until its end")
    lab.set_link(C, SHORT)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(C, ["keel", "mesh", "status", "--wait", "5m"])


def start_hangs(lab: Lab, report: Report) -> None:
    """The wait is shortened, because the long copy has shown the ten minutes."""
    shorter = "[Unit]\nJobRunningTimeoutSec=30s\n"
    lab.put(C, "/etc/systemd/system/etcd.service.d/90-shorter.conf", shorter)
    lab.put(C, "/etc/systemd/system/crashing.service", CRASHING)
    lab.exec(C, ["systemctl", "daemon-reload"])
    lab.exec(C, ["nft", "-f", "-"], input=BLOCK)
    lab.exec(C, ["systemctl", "restart", "etcd"], check=False)
    lab.exec(C, ["systemctl", "start", "crashing"])
    lab.wait(
        lambda: bool(unit(lab, "Job")), PATIENCE_SECONDS, "another unit to give etcd a new job"
    )
    warning = hints.expect_raised(lab, report, C, "etcd-down")
    report.expect(bool(unit(lab, "Job")), "the start is reported although it has a job")
    lab.exec(C, ["systemctl", "stop", "crashing"])
    lab.exec(C, ["systemctl", "kill", "--signal=STOP", "etcd"])
    lab.exec(C, ["nft", "delete", "table", "inet", "block"])
    warning.type("keel mesh etcd restart")
    warning.expect_cleared()
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "whole")


def unit(lab: Lab, name: str) -> str:
    return lab.exec(C, ["systemctl", "show", "--value", "-p", name, "etcd"]).stdout.strip()
