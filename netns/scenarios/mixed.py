"""The mesh that the previous release left gets today's packages one member after the other, while
a client writes. In between its members are of two releases: they exchange rosters, tend their
cluster and let new nodes in, each through one of the other release. Nothing acknowledged is lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns import build, etcdcluster, keptstate, mesh
from netns.image import say
from netns.lab import Lab
from netns.process import PATIENCE_SECONDS
from netns.scenario import Report
from netns.scenarios.packages import apt, pid
from netns.topology import Name, names
from netns.writer import Writer

NAME = "mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"
MEMBERS = 5

EVERYONE = names(5)
A, B, C, D, E = EVERYONE
"""The first three are in the mesh, and a is its signer."""
INSTALLED = "dpkg-deb -I /srv/keel/keel_*.deb md5sums | cmp - /var/lib/dpkg/info/keel.md5sums"
LASTING = ("etcd.service", "keel-wireguard@keel0.service")
PASSES = (("keel", "mesh", "sync"), ("keel", "mesh", "etcd", "tend"))


def run(lab: Lab, report: Report) -> None:
    keptstate.PREVIOUS.restore(lab, report)
    writer = Writer(lab, B)
    upgrade(lab, report, C, D)
    with ThreadPoolExecutor() as pool:
        for begun in [pool.submit(let_in, lab, report, *who) for who in ((D, A), (E, C))]:
            begun.result()
    judge(lab, report)
    upgrade(lab, report, A)
    upgrade(lab, report, B, E)
    judge(lab, report)
    for name in EVERYONE:
        keptstate.PREVIOUS.expect_keys(lab, report, name)
    writer.judge(report, EVERYONE)


def upgrade(lab: Lab, report: Report, *which: Name) -> None:
    """As docs/install.md says; neither etcd nor the tunnel is restarted."""
    debs = build.packages()
    assert debs

    def install(name: Name) -> None:
        before = {unit: pid(lab, name, unit) for unit in LASTING}
        lab.put_tree(name, debs, "/srv/keel")
        apt(lab, name, "install", *(f"/srv/keel/{deb.name}" for deb in debs.glob("*.deb")))
        lab.exec(name, ["sh", "-euc", INSTALLED])
        after = {unit: pid(lab, name, unit) for unit in LASTING}
        report.expect(after == before, f"{name} has today's packages, and its etcd ran on")

    with ThreadPoolExecutor() as pool:
        list(pool.map(install, which))


def let_in(lab: Lab, report: Report, name: Name, through: Name) -> None:
    mesh.join(lab, name, mesh.invite(lab, through))
    etcdcluster.wait_for_voters(lab, (name,))
    report.note(f"{name} joined through {through}, of the other release, and is a voter")


def judge(lab: Lab, report: Report) -> None:
    """Wait until they are one mesh and one cluster to each of them, with nothing to warn of."""
    took = lab.wait(partial(all_is_well, lab), PATIENCE_SECONDS, "nothing to be warned of")
    report.note(f"on each: one roster, all up, all voters, no warning, after {took:.0f} s")


def all_is_well(lab: Lab) -> bool:
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_passes, lab), EVERYONE))
        found = list(pool.map(partial(mesh.status, lab), EVERYONE))
    same = len({one["mesh"]["digest"] for one in found}) == 1
    well = [mesh.is_whole(one, EVERYONE) and mesh.has_cluster(one) for one in found]
    return same and all(well) and not any(one["warnings"] for one in found)


def run_passes(lab: Lab, name: Name) -> None:
    """Wait until a pass of each timer's kind ends well; one that runs already is in the way."""
    for argv in PASSES:
        lab.wait(partial(succeeds, lab, name, argv), PATIENCE_SECONDS, f"{argv[-1]} on {name}")


def succeeds(lab: Lab, name: Name, argv: Sequence[str]) -> bool:
    done = lab.exec(name, argv, check=False)
    if done.returncode != 0:
        say(f"{name}: {' '.join(argv)}: exit {done.returncode}: {done.stderr.strip()}")
    return done.returncode == 0
