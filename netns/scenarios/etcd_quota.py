"""A cluster has more data than the default quota holds. A member joins, and another member is
replaced, both with the spec of the package, while no write of a client fails. Then the database
fills up, the alert arrives before the quota is reached, and the hint is typed."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import alerts, etcdcluster, etcdoptions, hints, mesh, replacing
from netns.steps.writer import Writer

NAME = "etcd_quota"
LINK = "1ms,0ms,0%"
HEAVY = True
MEMBERS = 5

A, B, C, D, E = names(5)
QUOTA_MB = 400  # The file can be a quarter larger than the data.
LARGE_MB = 260  # of data: more than the default quota, and too little for a warning
NEARLY_FULL_MB = 365  # of the largest file, because each member compares its own with the quota
PUT = f"""\
{etcdcluster.ENV}
[ -e /root/value ] || head -c 1000000 /dev/zero | tr '\\0' x >/root/value
for number in 1 2 3 4 5; do
  etcdctl --command-timeout=60s put "large/$1-$number" </root/value || exit
done
"""


def run(lab: Lab, report: Report) -> None:
    for name in (A, B, C):
        etcdoptions.write(lab, name, f"quota_mb: {QUOTA_MB}")
    mesh.join_all(lab, (A, B, C))
    replacing.bring_key(lab, A, mesh.recovery_key(lab))
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    grow(lab, report, [A], "dbSizeInUse", LARGE_MB)
    refuses_small_quota(lab, report)

    writer = Writer(lab, A)
    mesh.join(lab, D, mesh.invite(lab, A))
    expect_voter(lab, report, D)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])  # The death of a leader would fail a write.
    lab.kill(C)
    mesh.join(lab, E, replacing.replace(lab, A, [C], report.note)[C])
    expect_voter(lab, report, E)
    expect_no_failed_write(lab, report, writer, (A, D, E))

    fills_up(lab, report)


def refuses_small_quota(lab: Lab, report: Report) -> None:
    etcdoptions.write(lab, B, "quota_mb: 256")
    refusal = json.loads(lab.exec(B, ["keel", "spec", "apply", "--json"], check=False).stdout)
    report.expect(refusal.get("rule") == "quota-too-small", f"b refuses a lower quota: {refusal}")
    diff = lab.exec(B, ["keel", "diff"], check=False)
    report.expect("is too small" in diff.stderr, f"the diff names the obstacle: {diff.stderr!r}")
    etcdoptions.write(lab, B, f"quota_mb: {QUOTA_MB}")


def expect_voter(lab: Lab, report: Report, name: Name) -> None:
    etcdcluster.wait_for_voters(lab, (name,))
    metrics = lab.exec(name, ["curl", "--silent", "http://[::1]:2381/metrics"]).stdout
    (quota,) = re.findall(r"^etcd_server_quota_backend_bytes (\S+)", metrics, re.MULTILINE)
    report.expect(float(quota) == QUOTA_MB << 20, f"{name} votes, and has the cluster's quota")


def fills_up(lab: Lab, report: Report) -> None:
    for member in (A, B, D, E):
        alerts.add_channel(lab, member)
    name = grow(lab, report, (A, B, D, E), "dbSize", NEARLY_FULL_MB)
    warning = hints.expect_raised(lab, report, name, "etcd-fills")

    def sent() -> list[str]:
        return [one.event for one in alerts.delivered(lab, name) if one.code == "etcd-fills"]

    def has_sent(*events: str) -> bool:
        # The etcd timer would check within five minutes.
        lab.exec(name, ["rm", "-f", "/run/keel/looked"])
        lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"], check=False)
        return sent() == list(events)

    lab.wait(lambda: has_sent("raised"), PATIENCE_SECONDS, "the alert")
    report.expect(etcdcluster.put(lab, A, "room", "left"), "the alert comes while writes succeed")
    etcdcluster.query(lab, A, "del", "--prefix", "large/")
    report.note(warning.type("keel mesh etcd defrag").splitlines()[-1])
    warning.expect_cleared()
    lab.wait(lambda: has_sent("raised", "closed"), PATIENCE_SECONDS, "the alert's resolution")
    report.note("the channel got one alert and its resolution")


def expect_no_failed_write(
    lab: Lab, report: Report, writer: Writer, voters: Sequence[Name]
) -> None:
    replacing.wait_for_a_write(lab, writer)
    writer.judge(report, voters)
    acked = writer.acked()
    report.expect(len(acked) == max(acked), f"none of {max(acked)} writes has failed")


def grow(lab: Lab, report: Report, members: Sequence[Name], field: str, megabytes: int) -> Name:
    """Write until this field of a member's status has the size, and return that member."""
    while True:
        size, name = max((size_of(lab, one, field), one) for one in members)
        if size >= megabytes << 20:
            report.note(f"the database of {name} has {size >> 20} MB ({field})")
            return name
        lab.exec(A, ["sh", "-c", PUT, "put", str(time.time_ns())], timeout=PATIENCE_SECONDS)


def size_of(lab: Lab, name: Name, field: str) -> int:
    return int(etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"][field])
