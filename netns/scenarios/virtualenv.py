"""keel runs from a virtual environment, on servers without its packages. Three nodes form a mesh
and an etcd cluster, which survives a reboot. One member is upgraded, and moves to the packages
after its Python has changed. Unattended upgrades skip etcd in both installations. `keel mesh leave`
removes all that keel installed."""

import itertools

from netns.images import systems, wheels
from netns.machines.appliance import LOGIN_SETTINGS
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh, repository, unattended, uninstall

NAME = "virtualenv"
LINK = "0ms,0ms,0%"
IMAGE = "venv"
LAYERS = unattended.LAYERS

A, B, C = names(3)
LINK_TO_DISK = """\
for state in keel keel-etcd; do
    mkdir -p /srv/disk/$state
    ln -s /srv/disk/$state /var/lib/$state
done
"""
INSTALLED = """\
find /usr/local /etc/systemd /etc/apt /etc/needrestart /etc/unattended-upgrades \\
    -name '*keel*' ! -path /usr/local/bin/keel
"""
NEXT_PYTHON = "mv /opt/keel/lib/python3.13 /opt/keel/lib/python3.11"
"""The environment's libraries are now where an earlier Python had them."""


def run(lab: Lab, report: Report) -> None:
    everyone = (A, B, C)
    for name, place in zip(everyone, itertools.cycle(wheels.PLACES), strict=False):
        lab.exec(name, ["ln", "-s", f"{place}/bin/keel", "/usr/local/bin/keel"])
    lab.exec(A, ["sysctl", "-q", "net.ipv6.conf.default.disable_ipv6=1"])
    lab.exec(B, ["sh", "-euc", LINK_TO_DISK])
    lab.put(B, LOGIN_SETTINGS, "umask 077\n")
    mesh.join_all(lab, everyone)
    etcdcluster.expect_one_cluster(lab, report, everyone, "from")
    for name in everyone:
        failed = lab.exec(name, ["systemctl", "--failed", "--plain", "--no-legend"]).stdout
        report.expect(failed == "", f"{name}: no unit failed {failed}")
    lab.reboot(B)
    etcdcluster.wait_for_voters(lab, (B,))
    mesh.wait_until_whole(lab, everyone)
    report.note("with its state on a data disk, b is a voter again after a reboot")
    upgrade_with_pip(lab, report)
    unattended.skips_etcd_and_postgresql(lab, report, A, "pip")
    change_to_packages(lab, report)
    unattended.skips_etcd_and_postgresql(lab, report, A, "the packages")
    leave(lab, report)


def upgrade_with_pip(lab: Lab, report: Report) -> None:
    main_pid = ["systemctl", "show", "--value", "--property=MainPID", "keel-channel"]
    before = lab.exec(A, main_pid).stdout
    raise_version = (
        "sed -i \"s/^VERSION = .*/VERSION = '99.0.0'/\" /opt/keel/lib/*/*/keel/__init__.py"
    )
    lab.exec(A, ["sh", "-ec", raise_version])
    said = lab.exec(A, ["keel", "mesh", "status"]).stdout
    report.expect("keel spec apply" in said, f"after the upgrade: {said}")
    lab.exec(A, ["keel", "spec", "apply"])
    lab.wait(lambda: lab.exec(A, main_pid).stdout != before, PATIENCE_SECONDS, "a new channel")
    lab.exec(A, ["keel", "diff"])


def change_to_packages(lab: Lab, report: Report) -> None:
    before = etcdcluster.cluster(lab, B)
    lab.exec(A, ["sh", "-ec", NEXT_PYTHON])
    said = lab.exec(A, ["keel", "mesh", "status"], check=False).stderr
    page = said.split()[-1]
    heading = said.split('"')[1]
    report.expect(f"# {heading}\n" in lab.exec(A, ["cat", page]).stdout, f"with no library: {said}")
    repository.offer(lab, A)
    typed = systems.commands("Changing to the packages", systems.PIP_MANUAL)
    script = f"cd {repository.DIRECTORY}/keel\n{systems.ANSWER_YES}{typed}"
    lab.exec(A, ["bash", "-ec", script], timeout=repository.APT_SECONDS)
    left = lab.exec(
        A, ["sh", "-c", "find /usr/local /etc -name '*keel*local*' -o -lname '/usr/local/*'"]
    )
    left_in_local = lab.exec(A, ["find", "/usr/local", "-name", "*keel*"]).stdout
    report.expect(not left.stdout + left_in_local, f"pip's files: {left.stdout} {left_in_local}")
    for _ in ("with the packages", "after a reboot"):
        etcdcluster.wait_for_voters(lab, (A,))
        lab.wait(lambda: not hints.codes(lab, A), PATIENCE_SECONDS, "a to have no warning")
        lab.exec(A, ["keel", "diff"])
        lab.reboot(A)
    etcdcluster.wait_for_voters(lab, (A,))
    report.expect(etcdcluster.cluster(lab, A) == before, "a is the same voter with the packages")


def leave(lab: Lab, report: Report) -> None:
    lab.exec(C, ["keel", "mesh", "leave", "--yes"])
    left = lab.exec(C, ["sh", "-c", INSTALLED]).stdout
    report.expect(left == "", f"c left, and keel's installed files are removed {left}")
    mesh.wait_until_whole(lab, (A, B))
    mesh.join(lab, C, mesh.invite(lab, A))
    mesh.wait_until_whole(lab, (A, B, C))
    report.note("c joined again")
    etcdcluster.wait_for_voters(lab, (C,))
    uninstall.follow_manual(lab, C, pip=True)
    paths = uninstall.inventory(lab, C)
    rest = sorted(
        path for path in paths if "keel" in path and not path.startswith(wheels.PLACES[1])
    )
    report.expect(not rest, f"the manual's commands leave nothing of keel on c: {rest}")
