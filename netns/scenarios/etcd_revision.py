"""Debian publishes a security revision of etcd: the same upstream version in a newer package.

Status reports the update, and its hint installs the update on one member at a time. On one member
the package is held, and dpkg is interrupted in several ways. On another, the first attempt is
killed between apt and the restart.
"""

import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.leaders import leader_of
from netns.steps.packaging import starts
from netns.steps.repository import APT_SECONDS

NAME = "etcd_revision"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
PACKAGES = ("etcd-server", "etcd-client")
REPOSITORY = "/srv/security"
UPGRADE = "keel mesh etcd upgrade"
KILL_HOOK = "/etc/apt/apt.conf.d/99kill-keel"
KILL_KEEL = """DPkg::Post-Invoke { "kill -KILL $(cat /run/upgrade.pid)"; };\n"""
DURING_DPKG = "/srv/during-dpkg"
"""A script that the new etcd-server runs before it is unpacked, and before it is configured."""
KILL_ALL = "kill -KILL $(cat /run/upgrade.pid) $(cut -d' ' -f4 /proc/$PPID/stat) $PPID $$"
"""Kills keel, apt, dpkg and the package's script, as a power cut would."""


def run(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    first, second = (name for name in EVERYONE if name != leader)
    old = installed(lab, first)
    new = f"{old}+deb13u1"
    lab.exec(first, etcdcluster.TEND, check=False)
    report.expect(not update_warnings(lab, first), "status reports no update before there is one")
    publish(lab, old, new)
    plan = shell(lab, first, f"{UPGRADE} --dry-run").stdout
    report.expect(f"install etcd {new}" in plan, f"the dry run plans to install {new}:\n{plan}")
    for name in (first, second):  # a pass records the member's revision
        lab.exec(name, etcdcluster.TEND, check=False)
    refusal = json.loads(shell(lab, leader, f"{UPGRADE} --json").stdout)
    report.expect(refusal.get("rule") == "upgrade-leader-last", f"the leader is refused: {refusal}")
    follow_hint(lab, report, first, new, then=f"{second}, then on {leader}")
    interrupted(lab, report, second, new)
    held(lab, report, leader, new)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "after the updates")


def publish(lab: Lab, old: str, new: str) -> None:
    """Offer Debian's own packages under a higher revision, in a repository on every member."""
    with tempfile.TemporaryDirectory() as scratch:
        repository = Path(scratch, "repository")
        repository.mkdir()
        for package in PACKAGES:
            (deb,) = (image.layer("appliance") / "repo").glob(f"{package}_*.deb")
            tree = Path(scratch, package)
            subprocess.run(["dpkg-deb", "-R", deb, tree], check=True)
            control = tree / "DEBIAN/control"
            control.write_text(control.read_text().replace(old, new))
            if package == "etcd-server":
                add_hook(tree / "DEBIAN/preinst")
                add_hook(tree / "DEBIAN/postinst")
            build = ["dpkg-deb", "--root-owner-group", "-Znone", "-b", str(tree)]
            subprocess.run([*build, repository / f"{package}.deb"], check=True, capture_output=True)
        image.write_repository(repository)
        for name in EVERYONE:
            lab.put_tree(name, repository, REPOSITORY)
            lab.put(name, "/etc/apt/sources.list", f"deb [trusted=yes] file:{REPOSITORY} ./\n")
            lab.exec(name, ["apt-get", "update", "-q"], timeout=APT_SECONDS)


def add_hook(script: Path) -> None:
    first, _, rest = (script.read_text() if script.exists() else "#!/bin/sh").partition("\n")
    script.write_text(f"{first}\n[ ! -e {DURING_DPKG} ] || . {DURING_DPKG}\n{rest}")
    script.chmod(0o755)


def follow_hint(lab: Lab, report: Report, name: Name, new: str, *, then: str) -> None:
    """The pass that finds the update runs in its unit, with the unit's sandbox."""

    def is_reported() -> bool:
        lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"])
        return bool(update_warnings(lab, name))

    lab.wait(is_reported, PATIENCE_SECONDS, f"status on {name} to report the update")
    warnings = update_warnings(lab, name)
    report.expect(len(warnings) == 1 and new in warnings[0]["text"], f"status: {warnings}")
    before = starts(lab, name)
    done = shell(lab, name, re.findall(r"`(.*?)`", warnings[0]["remedy"])[0])
    upgraded = f"Upgraded etcd on this member to {new}." in done.stdout
    names_next = f"hint: run the same command on {then}\n" in done.stderr
    report.expect(upgraded and names_next, done.stdout + done.stderr)
    expect_upgraded(lab, report, name, new, before)


def interrupted(lab: Lab, report: Report, name: Name, new: str) -> None:
    """keel is killed when dpkg has finished. The packages are named as files, by relative paths."""
    before = starts(lab, name)
    lab.put(name, KILL_HOOK, KILL_KEEL)
    command = f"{UPGRADE} ./etcd-server.deb ./etcd-client.deb"
    shell(lab, name, f"echo $$ > /run/upgrade.pid; cd {REPOSITORY}; exec {command}")
    lab.exec(name, ["rm", KILL_HOOK])
    halfway = installed(lab, name) == new and starts(lab, name) == before
    report.expect(halfway, f"{new} is installed on {name}, and etcd was not restarted")
    lab.exec(name, etcdcluster.TEND, check=False)
    warnings = update_warnings(lab, name)
    is_reported = len(warnings) == 1 and f"{new} is installed" in warnings[0]["text"]
    report.expect(is_reported, f"status: {warnings}")
    done = shell(lab, name, UPGRADE)
    report.expect(done.returncode == 0, done.stdout + done.stderr)
    expect_upgraded(lab, report, name, new, before)


def held(lab: Lab, report: Report, name: Name, new: str) -> None:
    """docs/install.md advises holding the package if keel was installed with pip."""
    before = starts(lab, name)
    lab.exec(name, ["apt-mark", "hold", "etcd-server"])
    interrupt_dpkg(lab, report, name)
    lock = "import fcntl, time; f = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(f, 2)"
    locking = f'python3 -c "{lock}; time.sleep(8)" & sleep 1'
    done = shell(lab, name, f"{locking}; {UPGRADE} --json")
    report.expect(done.returncode == 0 and "another apt" in done.stderr, done.stdout + done.stderr)
    report.expect(json.loads(done.stdout)["next"] == [], "no member is left")
    expect_upgraded(lab, report, name, new, before)
    holds = lab.exec(name, ["apt-mark", "showhold"]).stdout.split()
    report.expect(holds == ["etcd-server"], f"the package is still held: {holds}")


def interrupt_dpkg(lab: Lab, report: Report, name: Name) -> None:
    """Each run has to repair what the run before it has left."""
    steps = (
        ("upgrade", KILL_ALL, "half-installed"),
        ("upgrade", "kill -INT $(cat /run/upgrade.pid); sleep 1", "installed"),
        ("configure", KILL_ALL, "half-configured"),
        ("configure", "kill -HUP $(cat /run/upgrade.pid); sleep 1", "installed"),
    )
    for action, event, expected in steps:
        lab.put(name, DURING_DPKG, f'if [ "$1" = {action} ]; then {event}; fi\n')
        # A check that runs in the background or under nohup passes on ignored signals.
        upgrade = f"echo $$ > /run/upgrade.pid; exec env --default-signal=INT,HUP {UPGRADE}"
        done = shell(lab, name, upgrade)
        status = lab.exec(name, ["dpkg-query", "-W", "-f=${Status}", "etcd-server"]).stdout
        is_expected = (
            status == "hold ok installed" if expected == "installed" else expected in status
        )
        report.expect(done.returncode != 0 and is_expected, f"{event}: {status}\n{done.stderr}")
        if (action, expected) == ("upgrade", "installed"):
            downgrade(lab, name)
    lab.exec(name, ["rm", DURING_DPKG])


def downgrade(lab: Lab, name: Name) -> None:
    """Install Debian's own revision again, without restarting etcd."""
    (deb,) = (image.layer("appliance") / "repo").glob("etcd-server_*.deb")
    lab.put(name, "/srv/old.deb", deb.read_bytes())
    script = "SYSTEMD_OFFLINE=1 dpkg -i /srv/old.deb && apt-mark hold etcd-server"
    lab.exec(name, ["sh", "-c", f"rm {DURING_DPKG} && {script}"], timeout=APT_SECONDS)


def expect_upgraded(lab: Lab, report: Report, name: Name, new: str, starts_before: int) -> None:
    script = 'readlink "/proc/$(systemctl show -P MainPID etcd)/exe"'
    program = shell(lab, name, script).stdout.strip()
    runs_new = installed(lab, name) == new and program == "/usr/bin/etcd"  # not "... (deleted)"
    report.expect(runs_new, f"{name} runs the program of {new}: {program}")
    report.expect(starts(lab, name) == starts_before + 1, "etcd was restarted once")
    report.expect(not update_warnings(lab, name), "the warning about the update is cleared")
    plan = shell(lab, name, f"{UPGRADE} --dry-run").stdout
    report.expect("There is nothing to do." in plan, "a second run has nothing to do")


def update_warnings(lab: Lab, name: Name) -> list[dict[str, Any]]:
    return [one for one in mesh.status(lab, name)["warnings"] if one["code"] == "etcd-update"]


def installed(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["dpkg-query", "-W", "-f=${Version}", "etcd-server"]).stdout


def shell(lab: Lab, name: Name, script: str) -> subprocess.CompletedProcess[str]:
    return lab.exec(name, ["sh", "-c", script], check=False, timeout=APT_SECONDS)
