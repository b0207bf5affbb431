"""Full and damaged disks. If /var/lib/keel is full, a join, a sync and a bootstrap stop without
loss, and succeed once there is free space. keel repairs emptied files. Status shows a full etcd
disk and a database at its quota, and the manual's commands fix the quota while a voter is down.
Malformed requests from a member do not harm the channel."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, etcdoptions, hints, mesh

NAME = "disk_full"
LINK = "20ms,2ms,0%"

EVERYONE = names(3)
A, B, C = EVERYONE
STATE = "/var/lib/keel"
DISK_SIZE = "4m"
LOST = ("mesh/trust.json", "mesh/genesis", "etcd/cluster.json", "etcd/lived", "etcd/trust.pem")
ETCD = "/var/lib/keel-etcd"
ETCD_SIZE = "160m"  # etcd preallocates two log segments of 64 MiB each
FILL = """
cd "$1"
while
    dd if=/dev/zero bs=4k >>filler || true
    echo room >room
do rm room; done 2>/dev/null  # repeat, because a pass may have freed some space
rm -f room
"""
DONE, REFUSED, INCOMPLETE = 0, 3, 4
THROW = Path(inside.__file__).parent / "throw.py"
MEMORY_MIB = 200
VALUE = "x" * 300_000
VALUES = 12
"""The drop-in that `systemctl edit etcd` creates."""
RUNBOOK = Path(__file__).parents[2] / "docs/trouble.md"


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        lab.exec(name, ["mkdir", "-p", "-m", "0700", STATE])
        options = f"size={DISK_SIZE},mode=0700"
        lab.exec(name, ["mount", "-t", "tmpfs", "-o", options, "tmpfs", STATE])
    own = f"size={ETCD_SIZE},mode=0700,uid=$(id -u etcd),gid=$(id -g etcd)"
    lab.exec(C, ["sh", "-euc", f"mkdir -p {ETCD}; mount -t tmpfs -o {own} tmpfs {ETCD}"])
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    lab.wait(partial(ready, lab, B), PATIENCE_SECONDS, "b to be ready")
    token = mesh.invite(lab, A)
    joiner_without_room(lab, report, token)
    inviter_without_room(lab, report, token)
    bootstrap_without_room(lab, report, token)
    files_lost(lab, report)
    etcd_without_room(lab, report)
    quota_reached(lab, report)
    malformed_requests(lab, report)


def joiner_without_room(lab: Lab, report: Report, token: str) -> None:
    fill(lab, C)
    tried = mesh.try_join(lab, C, token)
    expect_disk_full(report, "c cannot join", tried.exit, tried.document)
    empty = ["find", STATE, "-type", "f", "-size", "0", "-o", "-name", "*.keel-tmp"]
    report.expect(not lab.exec(C, empty).stdout, "c has no partly written file")
    make_room(lab, C)


def inviter_without_room(lab: Lab, report: Report, token: str) -> None:
    """a's disk is full, so a cannot store the claim and the invite stays unused."""
    fill(lab, A)
    tried = mesh.try_join(lab, C, token)
    report.expect(tried.exit == INCOMPLETE, f"a cannot store the claim, and c reports: {tried}")
    states = {one["invite"]: one["state"] for one in mesh.invites(lab, A)}
    report.expect(states[mesh.invite_of(token)] == "unused", "the invite is still unused")
    found = mesh.status(lab, A)
    report.expect(bool(found["members"]), "status works on a with a full disk")
    make_room(lab, A)


def bootstrap_without_room(lab: Lab, report: Report, token: str) -> None:
    """b's disk is full during c's join and the bootstrap. a and c form the cluster and serve."""
    fill(lab, B)
    tried = mesh.try_join(lab, C, token)
    report.expect(tried.exit == DONE, f"c joins with the same token: {tried}")
    etcdcluster.wait_for_voters(lab, (A, C))
    etcdcluster.wait_for_write(lab, A, "without", "b", PATIENCE_SECONDS)
    report.note("a and c serve without b")
    done = lab.exec(B, ["keel", "mesh", "sync", "--json"], check=False)
    expect_disk_full(report, "b's sync", done.returncode, json.loads(done.stdout or "{}"))
    report.expect("sync-failed" in warnings(lab, B), "b warns about the failed sync")
    before = etcdcluster.cluster(lab, A).identity
    make_room(lab, B)
    lab.exec(A, ["keel", "mesh", "etcd", "tend"], check=False)  # as its timer does
    etcdcluster.wait_for_voters(lab, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    same = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "room").identity == before
    report.expect(
        same and etcdcluster.get(lab, B, "without") == "b",
        "with free space, b is in the same cluster",
    )


def files_lost(lab: Lab, report: Report) -> None:
    """b's state files are emptied, as by a power cut on a disk that ignores fsync. keel repairs the
    files."""
    lost = [f"{STATE}/{one}" for one in LOST]
    lab.exec(B, etcdcluster.without_passes("truncate", "-s", "0", *lost))
    lab.exec(B, ["systemctl", "restart", "--no-block", "etcd.service"])
    lab.exec(B, ["keel", "mesh", "sync"])
    lab.exec(B, etcdcluster.TEND, check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    texts = [
        one["text"] for one in mesh.status(lab, B)["warnings"] if one["code"] == "state-damaged"
    ]
    named = {path for path in lost if any(path in text for text in texts)}
    report.expect(named == set(lost), f"b repaired and reports {len(named)} lost files")
    lab.exec(B, ["rm", "-r", f"{STATE}/damaged"])
    report.expect("state-damaged" not in warnings(lab, B), "removing the files clears the warning")


def etcd_without_room(lab: Lab, report: Report) -> None:
    """The file system of c's etcd is full. That etcd stops while the other members serve. It starts
    again automatically when there is free space."""
    report.expect(low_disks(lab, C)[:1] == [C], "c warns about its small disk before it is full")
    lab.wait(lambda: C in low_disks(lab, A), PATIENCE_SECONDS, "a to warn about c's disk")
    fill(lab, C, ETCD)
    big_values(lab, A)
    lab.wait(lambda: stopped(lab, C), PATIENCE_SECONDS, "c's etcd to stop on the full disk")
    etcdcluster.wait_for_write(lab, A, "narrow", "c", PATIENCE_SECONDS)
    report.note("c's etcd has stopped; a and b serve")
    lab.wait(
        lambda: "etcd-down" in warnings(lab, C),
        PATIENCE_SECONDS,
        "c to warn that its etcd is down",
    )
    lab.wait(
        lambda: "etcd-voter-silent" in warnings(lab, A),
        PATIENCE_SECONDS,
        "a to warn that c's etcd is not serving",
    )
    make_room(lab, C, ETCD)
    etcdcluster.wait_for_voters(lab, (C,))
    report.expect(
        etcdcluster.get(lab, C, "narrow") == "c", "c serves again and has the missed write"
    )


def quota_reached(lab: Lab, report: Report) -> None:
    """b's database reaches a small quota. The manual's commands work, although c is down."""
    statuses = (etcdcluster.query(lab, name, "endpoint", "status")[0] for name in (A, B, C))
    quota_mb = (max(one["Status"]["dbSize"] for one in statuses) * 10 // 9 >> 20) + 1
    etcdoptions.shrink_quota(lab, B, quota_mb)
    restart_etcd(lab, B)
    output = big_values(lab, B)
    report.expect("database space exceeded" in output, "b's database is at its quota")
    lab.wait(lambda: "etcd-full" in warnings(lab, A), PATIENCE_SECONDS, "a to warn about the quota")
    report.expect(
        not etcdcluster.put(lab, A, "more", "1"), "a shows the warning and rejects writes"
    )
    hint = hints.expect_raised(lab, report, A, "etcd-full").hint
    report.expect(f"b has a quota of only {quota_mb} MB" in hint, "the hint names b")
    lab.exec(C, ["systemctl", "mask", "--now", "etcd.service"])
    report.note(lab.exec(A, ["sh", "-euc", runbook()]).stdout.strip())
    etcdcluster.wait_for_write(lab, A, "more", "1", PATIENCE_SECONDS)
    report.note("after the manual's commands, etcd accepts writes")
    lab.exec(C, ["systemctl", "unmask", "etcd.service"])
    lab.exec(C, etcdcluster.TEND, check=False)
    etcdcluster.wait_for_voters(lab, (C,))
    lab.wait(
        # The small disks have no space for a snapshot.
        lambda: set(warnings(lab, A)) <= {"snapshot-failed", "disk-low"},
        PATIENCE_SECONDS,
        "a's other warnings to clear",
    )
    etcdoptions.shrink_quota(lab, B, None)
    restart_etcd(lab, B)


def runbook() -> str:
    """Return the manual's commands for etcd-full, adapted to the keys of this scenario."""
    about = RUNBOOK.read_text().partition("### etcd-full\n")[2].partition("\n### ")[0]
    lines = about.split("```")[1]
    assert "/what/nobody/needs" in lines
    return lines.replace("/what/nobody/needs", "big-")


def big_values(lab: Lab, name: Name) -> str:
    """Write large values until the quota is reached, and return etcd's error. A write that fails
    for another reason, such as an election, is retried."""
    errors: list[str] = []

    def answered(key: str) -> bool:
        argv = ["sh", "-c", etcdcluster.ETCDCTL, "etcdctl", "put", key]
        done = lab.exec(name, argv, input=VALUE, check=False)
        if "database space exceeded" in done.stderr:
            errors.append(done.stderr)
        return done.returncode == 0 or bool(errors)

    for number in range(VALUES):
        lab.wait(partial(answered, f"big-{number}"), PATIENCE_SECONDS, "a large write")
        if errors:
            return errors[0]
    return ""


def stopped(lab: Lab, name: Name) -> bool:
    argv = ["systemctl", "show", "-P", "ActiveState,NRestarts", "etcd.service"]
    return "active" not in lab.exec(name, argv).stdout.split()


def restart_etcd(lab: Lab, name: Name) -> None:
    lab.exec(name, ["systemctl", "daemon-reload"])
    lab.exec(name, ["systemctl", "restart", "etcd.service"])
    etcdcluster.wait_for_voters(lab, (name,))


def warnings(lab: Lab, name: Name) -> list[str]:
    return [str(one["code"]) for one in mesh.status(lab, name)["warnings"]]


def low_disks(lab: Lab, name: Name) -> list[str]:
    found = mesh.status(lab, name)["warnings"]
    return [str(one["text"]).split()[0] for one in found if one["code"] == "disk-low"]


def malformed_requests(lab: Lab, report: Report) -> None:
    """b sends malformed and oversized requests to a's channel."""
    target = mesh.status(lab, A)["self"]["address"]
    before = channel(lab, A)
    done = lab.exec(B, ["python3", "-", target], input=THROW.read_text())
    document: dict[str, str] = json.loads(done.stdout)
    # A refused join has status 200, and the same text for every cause.
    rejected = all(
        one.startswith("4") or one == "closed" or (what.endswith("/v1/join") and one == "200")
        for what, one in document.items()
    )
    report.expect(rejected, f"every request was refused or disconnected: {document}")
    report.expect(channel(lab, A) == before, "a's channel is the same process")
    peak = lab.exec(A, ["grep", "VmHWM", f"/proc/{before}/status"]).stdout
    most = int(peak.split()[1]) >> 10
    report.expect(most < MEMORY_MIB, f"the channel used at most {most} MiB")
    lab.wait(partial(syncs, lab, B), PATIENCE_SECONDS, "b's next sync to succeed")
    report.note("a answers b's next sync")


def expect_disk_full(report: Report, what: str, status: int, document: dict[str, object]) -> None:
    text = f"{document.get('summary')}; {document.get('remedy')}"
    report.expect(
        status == INCOMPLETE and STATE in text and "no space left" in text and "df -h" in text,
        f"{what}: exit {status}: {text}",
    )


def fill(lab: Lab, name: Name, place: str = STATE) -> None:
    lab.exec(name, ["sh", "-euc", FILL, "fill", place])


def make_room(lab: Lab, name: Name, place: str = STATE) -> None:
    lab.exec(name, ["rm", f"{place}/filler"])


def ready(lab: Lab, name: Name) -> bool:
    return bool(mesh.status(lab, name)["etcd"]["phase"] == "ready")


def syncs(lab: Lab, name: Name) -> bool:
    return lab.exec(name, ["keel", "mesh", "sync"], check=False).returncode == DONE


def channel(lab: Lab, name: Name) -> str:
    argv = ["systemctl", "show", "-P", "MainPID", "keel-channel.service"]
    return lab.exec(name, argv).stdout.strip()
