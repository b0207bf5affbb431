"""Upgrades appliances that have booted with the previous release."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from netns.images import build, sources
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import repository

INSTALLED = "dpkg-deb -I /srv/keel/keel_*.deb md5sums | cmp - /var/lib/dpkg/info/keel.md5sums"
LASTING_PIDS = ("systemctl", "show", "-P", "MainPID", "etcd", "keel-wireguard@keel0")


def runs_previous(lab: Lab, name: Name) -> bool:
    version = lab.exec(name, ["dpkg-query", "-W", "-f=${Version}", "keel"]).stdout
    return version == sources.PREVIOUS.version


def upgrade(lab: Lab, report: Report, *which: Name) -> None:
    """Upgrade as docs/upkeep.md describes. Neither etcd nor the tunnel may restart."""

    def upgrade_one(name: Name) -> None:
        before = lab.exec(name, LASTING_PIDS).stdout
        install(lab, name)
        after = lab.exec(name, LASTING_PIDS).stdout
        report.expect(after == before, f"{name} was upgraded without a restart of etcd")

    with ThreadPoolExecutor() as pool:
        list(pool.map(upgrade_one, which))


def install(lab: Lab, name: Name) -> None:
    """Install the checkout's packages over those of an earlier release."""
    debs = build.packages()
    assert debs
    lab.put_tree(name, debs, "/srv/keel")
    repository.install(lab, name, *(f"/srv/keel/{deb.name}" for deb in debs.glob("*.deb")))
    lab.exec(name, ["sh", "-euc", INSTALLED])
