"""Copies snapshots with the real systemd, real mounts and the real age.

The scenario covers a share that is not mounted, a share that is full, the environment of an
operator's commands, and the commands that work without root.
"""

import json
import re
from collections.abc import Sequence
from subprocess import CompletedProcess

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_copies"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
ETCD = ("keel", "mesh", "etcd")
UNIT = "keel-mesh-backup.service"
SHARE = "/mnt/nas"
DIRECTORY = {"type": "directory", "path": SHARE}
FSTAB = f"echo 'tmpfs {SHARE} tmpfs size=4m,noauto 0 0' >>/etc/fstab; mkdir -p {SHARE}"
MOUNT_UNIT = "[Mount]\nWhat=tmpfs\nWhere=/mnt/unit\nType=tmpfs\n"
PROBE = 'd=/root/seen; mkdir -p $d; echo "$HOME $(umask)" \'$$ ${x} %h\' >"${d}/NAME"'
"""Records a command's environment, and whether its `$` and `%` arrived."""
PROBED = "/root 0077 $$ ${x} %h\n"
AS_USER = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, EVERYONE, with_key=False)  # With a key, no copy would be unencrypted.
    etcdcluster.wait_for_voters(lab, EVERYONE)
    # No timer may start the unit with a spec that the scenario is about to replace.
    shell(lab, "systemctl stop keel-mesh-etcd.timer keel-mesh-etcd-fast.timer")
    shell(lab, f"systemctl start {UNIT}; {FSTAB}")
    for part in (not_mounted, full, commands, killed, alerts_and_renewals, with_age, without_root):
        part(lab, report)


def not_mounted(lab: Lab, report: Report) -> None:
    lab.put(A, "/etc/systemd/system/mnt-unit.mount", MOUNT_UNIT)
    shell(lab, "mkdir /mnt/unit; systemctl daemon-reload")
    configure(lab, [DIRECTORY, {"type": "directory", "path": "/mnt/unit"}])
    done = backup(lab, "now")
    refused = all(f"{path} is not mounted" in done.stderr for path in (SHARE, "/mnt/unit"))
    report.expect(done.returncode == 4 and refused, "shares that are not mounted get no copy")
    report.expect(shell(lab, "find /mnt -type f") == "", "nothing was written to the root disk")
    hint = warnings(lab)["snapshot-not-copied"]
    shell(lab, f"mount {SHARE}; systemctl start mnt-unit.mount; {commands_in(hint)[0]}")
    modes = shell(lab, "find /mnt -type f -printf '%m\\n'").split()
    report.expect(modes == ["600", "600"], f"the hint's command writes copies with mode {modes}")
    report.expect("snapshot-not-copied" not in warnings(lab), "the warning is cleared")


def full(lab: Lab, report: Report) -> None:
    configure(lab, [DIRECTORY])
    shell(lab, f"cat /dev/zero >{SHARE}/filler || truncate --size=-8K {SHARE}/filler")
    before = listing(lab)
    done = backup(lab, "now")
    report.expect(listing(lab) == before, "a full share keeps its copies and gets no partial file")
    report.expect("no space left on device" in done.stderr, "keel names the cause")
    shell(lab, f"rm {SHARE}/filler")
    report.expect(backup(lab, "copy").returncode == 0, "with free space, the copy succeeds")


def commands(lab: Lab, report: Report) -> None:
    odd = "/root/${x} $y %h"
    lab.exec(A, ["mkdir", odd, "/root/in"])
    by_shell = ["/bin/sh", "-c", PROBE.replace("NAME", "copy").replace("$$", "$$$$")]
    no_shell = ["/usr/bin/dd", "of=/root/in/${KEEL_SNAPSHOT}"]
    targets = [{"type": "command", "argv": argv} for argv in (by_shell, no_shell)]
    configure(lab, [*targets, {"type": "directory", "path": odd}])
    shell(lab, f"rm /var/lib/keel/snapshots/*.db; systemctl start {UNIT}")
    seen = shell(lab, "cat /root/seen/copy || true")
    report.expect(seen == PROBED, f"a copy's command has HOME, a umask, and its $ and %: {seen!r}")
    report.expect(len(listing(lab, odd)) == 1, "a directory's path may have $ and %")
    (daily,) = listing(lab, "/root/in")
    report.expect("day.db" in daily, f"the daily copy's name arrives without a shell: {daily}")
    etcdcluster.query(lab, A, "put", "mistake", "made")
    backup(lab, "now")
    report.expect({daily} < listing(lab, "/root/in"), "`backup now` keeps the daily copy")


def killed(lab: Lab, report: Report) -> None:
    """systemd counts SIGTERM as a clean exit."""
    for script, status in (("kill -TERM $$", ""), ("exit 7", "status 7")):
        lab.put(A, "/root/copy.sh", f"#!/bin/sh\n{script}\n", mode=0o755)
        configure(lab, [{"type": "command", "argv": ["/root/copy.sh"]}])
        done = backup(lab, "now")
        failed = done.returncode == 4 and status in done.stderr
        report.expect(failed, f"a command that ends with `{script}` counts as a failed copy")


def alerts_and_renewals(lab: Lab, report: Report) -> None:
    channel = {"type": "command", "argv": ["/bin/sh", "-c", PROBE.replace("NAME", "alert")]}
    configure(lab, [], monitor={"channels": [channel]})
    lab.exec(A, [*ETCD, "alert", "--test"])
    seen = shell(lab, "cat /root/seen/alert")
    report.expect(seen == PROBED, "an alert's command has the same environment")
    command = PROBE.replace("NAME", "renewal")
    lab.exec(A, [*ETCD, "credentials", "app", "--owner", "nobody", "--run", command])
    shell(lab, "rm /var/lib/keel/etcd/credentials/app/key.pem")  # a lost key causes a renewal

    def renewed() -> bool:
        lab.exec(A, [*ETCD, "tend"], check=False)
        return shell(lab, "cat /root/seen/renewal || true") == PROBED

    lab.wait(renewed, PATIENCE_SECONDS, "the command of --run")
    report.note("the command of --run has the same environment")


def with_age(lab: Lab, report: Report) -> None:
    recipient = shell(lab, "age-keygen -o /root/age.key; age-keygen -y /root/age.key").strip()
    shell(lab, "mv /usr/bin/age /root/age")
    configure(lab, [DIRECTORY], recipient=recipient)
    before = listing(lab)
    done = backup(lab, "now")
    shell(lab, "mv /root/age /usr/bin/age")
    refused = "`apt install age`" in done.stderr and listing(lab) == before
    report.expect(refused, "without age nothing is copied, and keel names the package")
    shell(lab, f"systemctl start {UNIT}")
    newest = "$(ls /var/lib/keel/snapshots/*.db | tail -1)"
    shell(lab, f"age --decrypt -i /root/age.key {SHARE}/*.age | cmp - {newest}")
    report.note("the unit encrypts in its sandbox, and age opens the copy without keel")
    shell(lab, "; ".join(commands_in(warnings(lab)["snapshot-copy-unencrypted"])))
    cleared = "snapshot-copy-unencrypted" not in warnings(lab) and len(listing(lab)) == 1
    report.expect(cleared, "unencrypted copies cause a warning, and its hint clears the warning")
    shell(lab, "ssh-keygen -q -t ed25519 -N '' -f /root/ssh.key")
    configure(lab, [DIRECTORY], recipient=shell(lab, "cat /root/ssh.key.pub").strip())
    shell(lab, f"systemctl start {UNIT}")
    shell(lab, f"age --decrypt -i /root/ssh.key {SHARE}/*.age | cmp - {newest}")
    report.note("an SSH public key works as the recipient")


def without_root(lab: Lab, report: Report) -> None:
    """The commands run on a member, where the user cannot read keel's state."""
    home = "/home/user"
    shell(lab, f"install -d -o nobody {home}; echo 'four random words are easy' >{home}/words")
    words = ("--passphrase-file", f"{home}/words")
    lab.exec(A, [*ETCD, "signer", "export", f"{home}/export", *words])
    recipient = shell(lab, f"age-keygen -o {home}/key; age-keygen -y {home}/key").strip()
    configure(lab, [DIRECTORY], recipient=recipient)
    path = json.loads(backup(lab, "now", "--json").stdout)["path"]
    shell(lab, f"cp $(ls -t {SHARE}/*.age | head -1) {home}/copy; chown -R nobody {home}")
    files = (f"{home}/copy", "--key", f"{home}/key", "--to", f"{home}/db")
    lab.exec(A, [*AS_USER, *ETCD, "backup", "open", *files])
    lab.exec(A, ["cmp", f"{home}/db", path])
    bundle = ("--bundle", f"{home}/export", *words, "--out", f"{home}/rescue")
    lab.exec(A, [*AS_USER, *ETCD, "credentials", "rescue", *bundle])
    access = shell(lab, f"stat -c '%U %a' {home}/db {home}/rescue/key.pem").splitlines()
    report.expect(set(access) == {"nobody 600"}, "a user can decrypt a copy and use an export")


def configure(
    lab: Lab, copies: Sequence[object], *, recipient: str = "", monitor: object = None
) -> None:
    spec = {
        "installation": {"mode": "cloud_advanced"},
        "overlays": {"etcd": "enabled"},
        "backup": {"copies": copies, **({"recipient": recipient} if recipient else {})},
        **({"monitor": monitor} if monitor else {}),
    }
    lab.put(A, "/etc/keel/spec.yaml", json.dumps(spec), mode=0o640)


def backup(lab: Lab, *words: str) -> CompletedProcess[str]:
    return lab.exec(A, [*ETCD, "backup", *words], check=False)


def shell(lab: Lab, script: str) -> str:
    return lab.exec(A, ["sh", "-ec", script]).stdout


def listing(lab: Lab, directory: str = SHARE) -> set[str]:
    """Each file's checksum and path."""
    argv = ["find", directory, "-type", "f", "-exec", "cksum", "{}", "+"]
    return set(lab.exec(A, argv).stdout.splitlines())


def warnings(lab: Lab) -> dict[str, str]:
    """Run a tend, and return the hint of each warning by its code."""
    lab.exec(A, [*ETCD, "tend"], check=False)
    return {one["code"]: one["remedy"] for one in mesh.status(lab, A)["warnings"]}


def commands_in(hint: str) -> list[str]:
    return re.findall("`(.*?)`", hint)
