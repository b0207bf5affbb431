"""Servers with a past keep keel's directories on a data disk, from the first join to the purge.

a has two links, b has two mount points, and c has a link only for etcd's data. Meanwhile the disk
is not mounted, is read-only and runs out of inodes, and goes back to a snapshot. The user etcd
gets another ID, and the share for the copies hangs.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
from functools import partial
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, past, releases, replacing, uninstall

NAME = "data_disk"
LINK = "5ms,0ms,0%"
LAYERS = ("past",)
FAMILY = "ipv4"

EVERYONE = A, B, C = names(3)
LAYOUTS = {A: past.LINKS, B: past.MOUNTS, C: past.ONLY_DATA_LINKED}
MANUAL = Path(__file__).parents[2] / "docs" / "upkeep.md"
UNUSABLE = "disk-unusable"
OLD_LIBRARY = "import cryptography; print(cryptography.__file__)"
UPDATE_PROGRAMS = """
systemd-run --quiet --service-type=exec --unit=bystander /usr/bin/sleep infinity
for program in etcd wireguard-go sleep; do
    file=$(realpath /usr/bin/$program)
    cp -a $file $file.new
    mv $file.new $file
done
"""
USE_ALL_INODES = f"""
mount -o remount,nr_inodes=500 {past.DEVICE}
mkdir {past.DISK}/mail
cd {past.DISK}/mail
! seq 500 | xargs touch 2>/dev/null
"""
DATA, SNAPSHOT = f"{past.DISK}/keel-etcd", f"{past.DISK}/snapshot"
USUAL_COPY_SECONDS = 120
SHARE = "/mnt/share"
BACKUP = f"backup:\n  copies:\n    - {{type: directory, path: {SHARE}}}\n"
# This FUSE server answers no request. The share hangs until the server's input ends.
SILENT_SERVER = f"""
mknod /dev/share c 10 229
exec 3<> /dev/share
mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 share {SHARE}
echo mounted
cat
exec 3>&-
umount --lazy {SHARE}
"""


def run(lab: Lab, report: Report) -> None:
    for name, layout in LAYOUTS.items():
        past.give(lab, name, layout)
    lab.start(*EVERYONE)
    expect_past(lab, report)
    mesh.join_all(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, B)
    key = mesh.recovery_key(lab)
    etcdcluster.query(lab, A, "put", "first", "kept")
    expect_well(lab, report, "the join")
    restored_data(lab, report)
    expect_well(lab, report, "the restore of c's data disk")
    for name in (A, C):
        not_mounted(lab, report, name)
        expect_well(lab, report, f"the mount on {name}")
    needrestart(lab, report)
    recover(lab, report)
    for step in (move_by_manual, other_user_id, read_only, no_inodes, hanging_share):
        step(lab, report)
        expect_well(lab, report, step.__name__)
    last_survivor(lab, report, key)
    purge(lab, report)


def expect_past(lab: Lab, report: Report) -> None:
    script = f"umask; sysctl -n net.ipv4.conf.all.rp_filter; python3 -c '{OLD_LIBRARY}'"
    found = lab.exec(A, ["sh", "-euc", script]).stdout
    report.expect(found.startswith("0077\n1\n/usr/local/"), f"a has a past: {found.split()}")


def expect_well(lab: Lab, report: Report, after: str) -> None:
    def is_well(name: Name) -> bool:
        return not hints.codes(lab, name)

    etcdcluster.wait_for_voters(lab, EVERYONE)
    for name in EVERYONE:
        lab.wait(partial(is_well, name), PATIENCE_SECONDS, f"{name} to have no warning")
    report.note(f"three voters and no warning after {after}")


def needrestart(lab: Lab, report: Report) -> None:
    lab.exec(C, ["sh", "-euc", UPDATE_PROGRAMS])
    show = [*releases.LASTING_PIDS, "bystander"]
    *before, bystander = lab.exec(C, show).stdout.split()
    done = lab.exec(C, ["needrestart", "-l"])
    *after, restarted = lab.exec(C, show).stdout.split()
    output = done.stdout + done.stderr
    report.expect(restarted != bystander, f"needrestart restarts another service:\n{output}")
    report.expect(after == before and "etcd.service" in output, "etcd and the tunnel keep running")


def restored_data(lab: Lab, report: Report) -> None:
    """Only a and c have a write, and c's data disk goes back to a snapshot while a is off."""

    def marker(directory: str) -> str:
        return lab.exec(C, ["cat", f"{directory}/marker.json"]).stdout

    def is_counted() -> bool:
        lab.exec(C, etcdcluster.TEND, check=False)
        return marker(DATA) != marker(SNAPSHOT)

    def is_refused() -> bool:
        return "this disk was restored" in lab.exec(C, ["journalctl", "-b", "-u", "etcd"]).stdout

    etcdcluster.restart_around(lab, C, f"cp -a --sparse=always {DATA} {SNAPSHOT}")
    etcdcluster.wait_for_voters(lab, [C])
    lab.wait(is_counted, PATIENCE_SECONDS, "c to count the start of its etcd")
    lab.kill(B)
    etcdcluster.wait_for_write(lab, A, "without-b", "kept", PATIENCE_SECONDS)
    lab.kill(A)
    restore = f"systemctl stop etcd; rm -r {DATA}/*; mv {SNAPSHOT}/* {DATA}"
    lab.exec(C, etcdcluster.without_passes("sh", "-euc", restore))
    lab.start(B)
    lab.reboot(C)
    lab.wait(is_refused, PATIENCE_SECONDS, "the start guard on c to refuse the old data")
    lab.start(A)
    etcdcluster.wait_for_voters(lab, [A, B])
    raised = hints.expect_raised(lab, report, C, "restored")
    raised.type("systemctl stop etcd")
    raised.type("keel mesh etcd recover")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    values = {name: etcdcluster.get(lab, name, "without-b") for name in EVERYONE}
    report.expect(set(values.values()) == {"kept"}, f"every member has the write: {values}")


def recover(lab: Lab, report: Report) -> None:
    for name in (B, C):
        lose = "systemctl stop etcd; rm -r /var/lib/keel-etcd/data/member"
        lab.exec(name, etcdcluster.without_passes("sh", "-euc", lose))
        hints.expect_raised(lab, report, name, "etcd-down").type("keel mesh etcd recover")
        expect_well(lab, report, f"the recovery of {name}")


def move_by_manual(lab: Lab, report: Report) -> None:
    back = f"rm /var/lib/keel-etcd; mv {past.DISK}/keel-etcd /var/lib"
    etcdcluster.restart_around(lab, C, back)
    etcdcluster.wait_for_voters(lab, [C])
    section = MANUAL.read_text().split("### A data disk\n")[1]
    lab.exec(C, ["sh", "-euc", section.split("```\n")[1]])
    target = lab.exec(C, ["realpath", "-e", "/var/lib/keel-etcd/data/member"]).stdout
    report.expect(target.startswith(past.DISK), "the manual's commands move the data of a voter")


def other_user_id(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, C, "groupmod --gid 777 etcd; usermod --uid 777 etcd")
    etcdcluster.wait_for_voters(lab, [C])
    find = ["find", "/etc/etcd/keel", "/var/lib/keel-etcd/data", "!", "-uid", "777"]
    report.expect(not lab.exec(C, find).stdout, "etcd's files belong to the user's new ID")


def read_only(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, C, f"mount -o remount,ro {past.DEVICE}")
    hints.expect_raised(lab, report, C, UNUSABLE).type("findmnt")
    expect_named(lab, report, C, "read-only file system")
    lab.exec(C, ["mount", "-o", "remount,rw", past.DEVICE])
    monitor = ["systemd-run", "--pipe", "--property=ProtectSystem=strict"]
    seen = lab.exec(C, [*monitor, "keel", "mesh", "status"]).stdout
    report.expect(UNUSABLE not in seen, "a monitor's read-only sandbox is no fault of the disk")


def no_inodes(lab: Lab, report: Report) -> None:
    lab.exec(C, ["sh", "-euc", USE_ALL_INODES])
    usage = hints.expect_raised(lab, report, C, UNUSABLE).type("df -i")
    report.expect("100%" in usage, "the hint shows the lack of inodes")
    expect_named(lab, report, C, "has run out of inodes")
    lab.exec(C, ["rm", "-r", f"{past.DISK}/mail"])


def hanging_share(lab: Lab, report: Report) -> None:
    backup = ["keel", "mesh", "etcd", "backup", "now"]
    lab.exec(A, ["sh", "-euc", f"mkdir {SHARE}; cat >> /etc/keel/spec.yaml"], input=BACKUP)
    lab.exec(A, backup)

    def is_reported() -> bool:
        lab.exec(A, etcdcluster.TEND, check=False)
        return "snapshot-not-copied" in hints.codes(lab, A)

    with lab.popen(A, ["sh", "-euc", SILENT_SERVER]) as server:
        assert server.stdout
        report.expect(server.stdout.readline() == "mounted\n", "the share hangs")
        copy = lab.popen(A, backup)
        with contextlib.suppress(subprocess.TimeoutExpired):
            copy.wait(USUAL_COPY_SECONDS)
        lab.wait(is_reported, PATIENCE_SECONDS, "the warning about the copy")
        raised = hints.expect_raised(lab, report, A, "snapshot-not-copied")
        report.expect(copy.poll() is None, "the copy is still running")
    copy.communicate(timeout=PATIENCE_SECONDS)
    raised.type("keel mesh etcd backup copy")


def not_mounted(lab: Lab, report: Report, name: Name) -> None:
    lab.exec(name, ["sed", "-i", "s/ bind$/ bind,noauto/", "/etc/fstab"])
    lab.reboot(name)
    expect_named(lab, report, name, f"is a dangling link to {past.DISK}/keel")
    lab.exec(name, ["dpkg-reconfigure", "keel-overlay-etcd"])
    report.expect(not lab.exec(name, ["ls", "-A", past.DISK]).stdout, "the mount point is empty")
    refusal = json.loads(lab.exec(name, ["keel", "diff", "--json"], check=False).stdout)
    lab.exec(name, ["mount", past.DISK])
    hint = hints.Raised(lab=lab, report=report, name=name, code=UNUSABLE, hint=refusal["remedy"])
    hint.type("keel")


def expect_named(lab: Lab, report: Report, name: Name, cause: str) -> None:
    for command in ("status", "doctor", "etcd recover"):
        output = lab.exec(name, ["keel", "mesh", *command.split(), "--json"], check=False).stdout
        misleads = "keel mesh create" in output or "keel mesh etcd recover" in output
        is_right = cause in output and not misleads
        report.expect(is_right, f"`{command}` on {name} says: {cause if is_right else output}")


def last_survivor(lab: Lab, report: Report, key: str) -> None:
    lab.kill(B, C)
    replacing.bring_key(lab, A, key)
    replacing.replace(lab, A, [B, C], report.note)
    report.expect(etcdcluster.get(lab, A, "first") == "kept", "a alone serves the data")


def purge(lab: Lab, report: Report) -> None:
    output = "".join(uninstall.follow_manual(lab, A))
    report.expect(f"files in {past.DISK}/keel-etcd" in output, "the purge names the targets")
