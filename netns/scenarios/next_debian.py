"""The manual's commands take three members to the next Debian, which is testing today.

A client writes through another member during each upgrade. Afterwards apt offers only etcd 3.6, and
the status warns. Appliances have no internet access, so their mirror is a directory with the
packages that a full upgrade has downloaded. Delete the layer `next` to get today's packages.
"""

from __future__ import annotations

from netns.images import image, sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints
from netns.steps.leaders import leader_of
from netns.steps.repository import APT_SECONDS
from netns.steps.writer import Writer

NAME = "next_debian"
LINK = "5ms,0ms,0%"
LAYERS = ("next",)
JOINED = True

EVERYONE = names(3)
MANUAL = sources.CHECKOUT / "docs/upkeep.md"
HEADING = "The next Debian release"
SOURCES = "/etc/apt/sources.list"
UPGRADE_SECONDS = 1800.0
LONGEST_PAUSE_SECONDS = 45.0  # An election, and two writes that run into their timeout.
UNATTENDED = """\
APT::Get::Assume-Yes "true";
APT::Install-Recommends "false";
DPkg::Options:: "--force-confold";
"""
VERSIONS = ". /etc/os-release; echo $VERSION_CODENAME; python3 --version; etcd --version | head -n1"
NEWER_SERIES = "3.6.14-1"
STANZA = "Package: {}\nVersion: {}\nArchitecture: all\nFilename: ./none.deb\nSize: 1\n\n"


def run(lab: Lab, report: Report) -> None:
    before = etcdcluster.cluster(lab, EVERYONE[0])
    for name, other in zip(EVERYONE, (*EVERYONE[1:], EVERYONE[0]), strict=True):
        upgrade_under_writer(lab, report, name, Writer(lab, other))
    after = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "upgraded")
    report.expect(after == before, "etcd has the same members as before")
    for name in EVERYONE:
        expect_well(lab, report, name)
    leader = leader_of(lab, EVERYONE)
    offer_newer_series(lab, report, next(name for name in EVERYONE if name != leader))


def commands() -> list[str]:
    return MANUAL.read_text().split(f"# {HEADING}\n")[1].split("```\n")[1].splitlines()


def upgrade_under_writer(lab: Lab, report: Report, name: Name, writer: Writer) -> None:
    lab.put_tree(name, image.layer("next") / "repo", "/srv/mirror/forky")
    lab.put(name, SOURCES, "deb [trusted=yes] file:/srv/mirror/trixie ./\n")
    lab.put(name, "/etc/apt/apt.conf.d/99unattended", UNATTENDED)
    for command in commands():
        report.note(f"{name}# {command}")
        if command == "systemctl reboot":
            lab.reboot(name)
        else:
            argv = ["env", "DEBIAN_FRONTEND=noninteractive", "sh", "-c", command]
            lab.exec(name, argv, timeout=UPGRADE_SECONDS)
    lab.exec(name, ["rm", "-r", "/srv/mirror"])  # The appliance's disk is in memory.
    versions = ", ".join(lab.exec(name, ["sh", "-ec", VERSIONS]).stdout.splitlines())
    report.expect(versions.startswith("forky"), f"{name} runs Debian {versions}")
    written = writer.acked()
    lab.wait(lambda: writer.acked() != written, PATIENCE_SECONDS, "a write after the upgrade")
    writer.judge(report, EVERYONE)
    pause = writer.longest_pause()
    report.expect(pause < LONGEST_PAUSE_SECONDS, f"the longest pause of writes was {pause:.1f} s")


def expect_well(lab: Lab, report: Report, name: Name) -> None:
    lab.exec(name, etcdcluster.TEND, check=False)
    lab.wait(lambda: not hints.codes(lab, name), PATIENCE_SECONDS, f"{name} to have no warning")
    failed = lab.machine(name).failed_units()
    report.expect(not failed, f"{name} has no warning and no failed unit {failed}")


def offer_newer_series(lab: Lab, report: Report, name: Name) -> None:
    """Debian has no package of etcd 3.6 yet, so the index has no files, and the hint runs dry."""
    index = (STANZA.format(package, NEWER_SERIES) for package in ("etcd-server", "etcd-client"))
    lab.put(name, "/srv/newer/Packages", "".join(index))
    lab.put(name, SOURCES, "deb [trusted=yes] file:/srv/newer ./\n")
    lab.exec(name, ["apt-get", "update", "-q"], timeout=APT_SECONDS)

    def is_reported() -> bool:  # The pass runs in its unit, with the unit's sandbox.
        lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"], check=False)
        return "etcd-no-updates" in hints.codes(lab, name)

    lab.wait(is_reported, PATIENCE_SECONDS, f"status on {name} to report the newer series")
    command = hints.expect_raised(lab, report, name, "etcd-no-updates").command("keel")
    plan = lab.exec(name, ["sh", "-c", f"{command} --dry-run"]).stdout
    report.expect(f"install etcd {NEWER_SERIES}" in plan, f"the hint overrides the pin:\n{plan}")
