"""The cluster has one quota, in a mesh with the previous release.

b and c have quotas from `systemctl edit etcd`, and are upgraded without the step that removes them.
Then one spec at a time raises and lowers the quota of all members. The data outgrows the default. A
member with a smaller quota joins, and the only member whose spec has the quota is replaced, while
no write of a client fails. At last the database fills up, the alert arrives before the quota is
reached, and the hint is typed.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import alerts, etcdcluster, etcdoptions, hints, mesh, releases, replacing
from netns.steps.writer import Writer

NAME = "etcd_quota"
LINK = "1ms,0ms,0%"
HEAVY = True
MEMBERS = 5
IMAGE = "released"

A, B, C, D, E = names(5)
OVERRIDE = "/etc/systemd/system/etcd.service.d/override.conf"
EDITED_MB = {B: 1024, C: 100}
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
    mesh.join_all(lab, (A, B, C))
    replacing.bring_key(lab, A, mesh.recovery_key(lab))
    upgrade_with_drop_ins(lab, report)
    etcdoptions.write(lab, A, "quota_mb: 512")
    expect_applied(lab, report, 512, "the spec of a, which has the previous release, raises it")
    etcdoptions.write(lab, A, "")
    etcdoptions.write(lab, C, f"quota_mb: {QUOTA_MB}")
    expect_applied(lab, report, QUOTA_MB, "the spec of c alone lowers it")

    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])
    grow(lab, report, [A], "dbSizeInUse", LARGE_MB)
    for name in (D, E):
        releases.install(lab, name)
    writer = Writer(lab, A)
    etcdoptions.write(lab, D, "quota_mb: 256")
    mesh.join(lab, D, mesh.invite(lab, A))
    expect_voter(lab, report, D)
    expect_note(lab, report, D, "256 has no effect")
    releases.upgrade(lab, report, A)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])  # The death of a leader would fail a write.
    lab.kill(C)
    mesh.join(lab, E, replacing.replace(lab, A, [C], report.note)[C])
    expect_voter(lab, report, E)
    expect_no_failed_write(lab, report, writer, (A, D, E))
    shown = lab.exec(E, ["keel", "spec", "show"]).stderr
    report.expect("(what the database needs)" in shown, f"no spec has that quota: {shown!r}")
    etcdoptions.apply(lab, A)  # a restarts with the files of this release.
    expect_voter(lab, report, A)

    fills_up(lab, report)


def upgrade_with_drop_ins(lab: Lab, report: Report) -> None:
    for name, megabytes in EDITED_MB.items():
        lab.put(name, OVERRIDE, f"[Service]\nEnvironment={etcdoptions.QUOTA}={megabytes << 20}\n")
        lab.exec(name, ["systemctl", "daemon-reload"])
        lab.exec(name, ["systemctl", "restart", "etcd"], timeout=PATIENCE_SECONDS)
        etcdcluster.wait_for_voters(lab, (A, B, C))
        lab.exec(name, ["keel", "mesh", "sync"])
    found = {name: etcdoptions.running_quota(lab, name) for name in EDITED_MB}
    report.expect(found == EDITED_MB, f"the previous release follows the drop-ins: {found}")
    releases.upgrade(lab, report, B, C)
    for name in EDITED_MB:
        etcdoptions.apply(lab, name)
    expect_applied(lab, report, EDITED_MB[B], "the larger drop-in keeps it, and the smaller ends")
    lab.reboot(B)
    etcdcluster.wait_for_voters(lab, (A, B, C))
    report.expect(etcdoptions.running_quota(lab, B) == EDITED_MB[B], "b keeps it after a reboot")
    expect_note(lab, report, B, f"set etcd.quota_mb to {EDITED_MB[B]}")
    for name in EDITED_MB:
        lab.exec(name, ["rm", OVERRIDE])
        lab.exec(name, ["systemctl", "daemon-reload"])
    expect_applied(lab, report, 256, "it falls without the drop-ins")


def expect_applied(lab: Lab, report: Report, megabytes: int, what: str) -> None:
    """Apply the specs in turn. A member may apply its spec before another's edit has arrived."""

    def is_applied() -> bool:
        for name in (A, B, C):
            lab.exec(name, ["keel", "mesh", "sync"], check=False)
        for name in (A, B, C):
            etcdoptions.apply(lab, name)
        etcdcluster.wait_for_voters(lab, (A, B, C))
        return {etcdoptions.running_quota(lab, name) for name in (A, B, C)} == {megabytes}

    lab.wait(is_applied, 2 * PATIENCE_SECONDS, f"every etcd to run with {megabytes} MB")
    report.note(f"every etcd has a quota of {megabytes} MB: {what}")


def expect_note(lab: Lab, report: Report, name: Name, text: str) -> None:
    diff = lab.exec(name, ["keel", "diff"], check=False)
    report.expect(text in diff.stderr, f"the diff on {name} says: {diff.stderr!r}")


def expect_voter(lab: Lab, report: Report, name: Name) -> None:
    etcdcluster.wait_for_voters(lab, (name,))
    found = etcdoptions.running_quota(lab, name)
    report.expect(found == QUOTA_MB, f"{name} votes, and has a quota of {found} MB")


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
