"""Full and damaged disks. With /var/lib/keel full, a join, a sync and a bootstrap each report it
and stop without loss, and succeed when run again. Emptied files are recovered. A full etcd disk and
a database at its quota show in status, and the runbook fixes them. Garbage that one member sends to
another's channel does no harm."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

from netns import etcdcluster, inside, mesh
from netns.lab import Lab
from netns.process import PATIENCE_SECONDS
from netns.scenario import Report
from netns.topology import Name, names

NAME = "disk_full"
LINK = "20ms,2ms,0%"

EVERYONE = names(3)
A, B, C = EVERYONE
STATE = "/var/lib/keel"
DISK_SIZE = "4m"
LOST = ("mesh/trust.json", "mesh/genesis", "etcd/cluster.json", "etcd/lived", "etcd/trust.pem")
ETCD = "/var/lib/keel-etcd"
ETCD_SIZE = "160m"  # two segments of the log, 64 MiB each, are written in advance
FILL = """
cd "$1"
while
    dd if=/dev/zero bs=4k >>filler || true
    echo room >room
do rm room; done 2>/dev/null  # a pass may have given some back meanwhile
rm -f room
"""
DONE, REFUSED, INCOMPLETE = 0, 3, 4
THROW = Path(inside.__file__).parent / "throw.py"
MEMORY_MIB = 200
VALUE = "x" * 300_000
VALUES = 12
QUOTA = f"[Service]\nEnvironment=ETCD_QUOTA_BACKEND_BYTES={4 << 20}\n"
SMALL = "/etc/systemd/system/etcd.service.d/override.conf"
"""As `systemctl edit etcd` writes it."""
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
    thrown_at(lab, report)


def joiner_without_room(lab: Lab, report: Report, token: str) -> None:
    fill(lab, C)
    tried = mesh.try_join(lab, C, token)
    says_so(report, "c cannot join", tried.exit, tried.document)
    empty = ["find", STATE, "-type", "f", "-size", "0", "-o", "-name", "*.keel-tmp"]
    report.expect(not lab.exec(C, empty).stdout, "and leaves nothing half written")
    make_room(lab, C)


def inviter_without_room(lab: Lab, report: Report, token: str) -> None:
    """a is full and cannot store the claim, so the invite stays unused."""
    fill(lab, A)
    tried = mesh.try_join(lab, C, token)
    report.expect(tried.exit == INCOMPLETE, f"a cannot keep the claim; c is told: {tried}")
    states = {one["invite"]: one["state"] for one in mesh.invites(lab, A)}
    report.expect(states[mesh.invite_of(token)] == "unused", "the invite is unused as before")
    found = mesh.status(lab, A)
    report.expect(bool(found["members"]), "a's status goes on without room")
    make_room(lab, A)


def bootstrap_without_room(lab: Lab, report: Report, token: str) -> None:
    """b is full during c's join and the bootstrap: the other two form the cluster and serve."""
    fill(lab, B)
    tried = mesh.try_join(lab, C, token)
    report.expect(tried.exit == DONE, f"c joins with the same token: {tried}")
    etcdcluster.wait_for_voters(lab, (A, C))
    etcdcluster.wait_for_write(lab, A, "without", "b", PATIENCE_SECONDS)
    report.expect(True, "a and c serve without b")
    done = lab.exec(B, ["keel", "mesh", "sync", "--json"], check=False)
    says_so(report, "b's sync", done.returncode, json.loads(done.stdout or "{}"))
    report.expect("sync-failed" in warnings(lab, B), "and b's status says so")
    before = etcdcluster.cluster(lab, A).identity
    make_room(lab, B)
    lab.exec(A, ["keel", "mesh", "etcd", "tend"], check=False)  # as its timer does
    etcdcluster.wait_for_voters(lab, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    same = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "room").identity == before
    report.expect(
        same and etcdcluster.get(lab, B, "without") == "b", "with room b is in it as well"
    )


def files_lost(lab: Lab, report: Report) -> None:
    """b's state files are emptied, as after a power cut on a disk that ignores fsync; b recovers
    them."""
    lost = [f"{STATE}/{one}" for one in LOST]
    lab.exec(B, etcdcluster.without_passes("truncate", "-s", "0", *lost))
    lab.exec(B, ["systemctl", "restart", "--no-block", "etcd.service"])
    lab.exec(B, ["keel", "mesh", "sync"])
    lab.exec(B, etcdcluster.TEND, check=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    told = [
        one["text"] for one in mesh.status(lab, B)["warnings"] if one["code"] == "state-damaged"
    ]
    named = {path for path in lost if any(path in text for text in told)}
    report.expect(named == set(lost), f"b has again, and names, {len(named)} files that were lost")
    lab.exec(B, ["rm", "-r", f"{STATE}/damaged"])
    report.expect("state-damaged" not in warnings(lab, B), "until its operator took them away")


def etcd_without_room(lab: Lab, report: Report) -> None:
    """c's file system has no room for etcd's data: its etcd stops, the others serve, and with room
    it is back by itself."""
    fill(lab, C, ETCD)
    big_values(lab, A)
    lab.wait(lambda: stopped(lab, C), PATIENCE_SECONDS, "c's etcd to stop without room")
    etcdcluster.wait_for_write(lab, A, "narrow", "c", PATIENCE_SECONDS)
    report.expect(True, "c's etcd has stopped; a and b serve")
    lab.wait(
        lambda: "etcd-down" in warnings(lab, C),
        PATIENCE_SECONDS,
        "c's status to say that its etcd is down",
    )
    lab.wait(
        lambda: "etcd-voter-silent" in warnings(lab, A),
        PATIENCE_SECONDS,
        "a's status to say that c's is silent",
    )
    make_room(lab, C, ETCD)
    etcdcluster.wait_for_voters(lab, (C,))
    report.expect(etcdcluster.get(lab, C, "narrow") == "c", "with room it is back, with all of it")


def quota_reached(lab: Lab, report: Report) -> None:
    """b's database reaches a small quota, and the manual's commands are run verbatim."""
    lab.put(B, SMALL, QUOTA)
    again(lab, B)
    output = big_values(lab, B)
    report.expect("database space exceeded" in output, "b's database is at its quota")
    lab.wait(lambda: "etcd-full" in warnings(lab, A), PATIENCE_SECONDS, "a's status to say so")
    report.expect(not etcdcluster.put(lab, A, "more", "1"), "a says so, and takes no more writes")
    report.note(lab.exec(A, ["sh", "-euc", runbook()]).stdout.strip())
    etcdcluster.wait_for_write(lab, A, "more", "1", PATIENCE_SECONDS)
    report.expect(True, "after the manual's lines it is written again")
    lab.wait(
        lambda: set(warnings(lab, A))
        <= {"snapshot-failed"},  # the lab's disks have no room for one
        PATIENCE_SECONDS,
        "a's status to warn of nothing else",
    )
    lab.exec(B, ["rm", SMALL])
    again(lab, B)


def runbook() -> str:
    """The commands under etcd-full, for the keys of this scenario."""
    about = RUNBOOK.read_text().partition("### etcd-full\n")[2].partition("\n### ")[0]
    lines = about.split("```")[1]
    assert "/what/nobody/needs" in lines
    return lines.replace("/what/nobody/needs", "big-")


def big_values(lab: Lab, name: Name) -> str:
    """Write large values until the quota refuses one; returns its error. Others, as in an
    election, are tried again."""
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


def again(lab: Lab, name: Name) -> None:
    lab.exec(name, ["systemctl", "daemon-reload"])
    lab.exec(name, ["systemctl", "restart", "etcd.service"])
    etcdcluster.wait_for_voters(lab, (name,))


def warnings(lab: Lab, name: Name) -> list[str]:
    return [str(one["code"]) for one in mesh.status(lab, name)["warnings"]]


def thrown_at(lab: Lab, report: Report) -> None:
    """b sends malformed and oversized requests to a's channel."""
    target = mesh.status(lab, A)["self"]["address"]
    before = channel(lab, A)
    done = lab.exec(B, ["python3", "-", target], input=THROW.read_text())
    document: dict[str, str] = json.loads(done.stdout)
    fine = all(
        one.startswith("4") or one == "closed" or (what.endswith("/v1/join") and one == "200")
        for what, one in document.items()
    )  # a join is refused with 200, in the same words whatever was wrong
    report.expect(fine, f"refused or cut off: {document}")
    report.expect(channel(lab, A) == before, "a's channel is the same process")
    peak = lab.exec(A, ["grep", "VmHWM", f"/proc/{before}/status"]).stdout
    most = int(peak.split()[1]) >> 10
    report.expect(most < MEMORY_MIB, f"and never had more than {most} MiB")
    lab.wait(partial(syncs, lab, B), PATIENCE_SECONDS, "b's honest sync")
    report.note("b's next honest sync is answered")


def says_so(report: Report, what: str, status: int, document: dict[str, object]) -> None:
    told = f"{document.get('summary')}; {document.get('remedy')}"
    report.expect(
        status == INCOMPLETE and STATE in told and "no space left" in told and "df -h" in told,
        f"{what}: exit {status}: {told}",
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
