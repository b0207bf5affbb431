"""Power cuts on real file systems lose nothing that keel or its packages have reported as done.

a has ext4, and b and c have XFS. Before each cut, a control file is written without a sync. Then
another file is synced, which saves the names of all new files but not their content. Before the cut
of all members, b joins etcd again as a learner.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, mesh, replacing

NAME = "power_cut"
LINK = "5ms,0ms,0%"

EVERYONE = A, B, C = names(3)
ATTEMPTS = 4
CONTROL = "root/control"
PLACES = ("etc/keel", "etc/etcd/keel", "etc/systemd/system", "var/lib/keel")
SINGLE_FILES = ("etc/hosts", "var/lib/keel-etcd/marker.json", "var/lib/keel-etcd/stray.json")
# A running pass would change files between the comparison's two readings.
BEFORE_THE_CUT = """
systemctl stop 'keel-*.timer' 'keel-*.socket' 'keel-mesh-*' keel-channel keel-passes
echo saved > /root/other
sync /root/other
"""


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        lab.use_real_disk(name, "ext4" if name == A else "xfs")
    lab.start(*EVERYONE)
    cut_after(lab, report, [B], configure_packages)
    cut_after(lab, report, [A], create_mesh)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, B)
    cut_after(lab, report, EVERYONE, use_cluster)
    report.expect(etcdcluster.get(lab, C, "last") == "write", "etcd has its last write")
    cut_after(lab, report, [B], edit_spec)
    replacing.create_key(lab, A, report.note)
    replacing.expect_whole(lab, report, {name: name for name in EVERYONE})
    replacing.expect_program_works(lab, report, C)


def configure_packages(lab: Lab) -> None:
    lab.exec(B, ["rm", "/etc/keel/spec.yaml"])
    lab.exec(B, ["dpkg-reconfigure", "keel", "keel-overlay-etcd"])


def create_mesh(lab: Lab) -> None:
    mesh.create(lab, A)


def use_cluster(lab: Lab) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    replacing.provide(lab, C, replacing.SURVIVING_PROGRAM)
    lab.exec(B, ["keel", "mesh", "etcd", "backup", "now"])
    etcdcluster.query(lab, A, "put", "last", "write")


def edit_spec(lab: Lab) -> None:
    lab.exec(B, ["sed", "-i", "1i # Edited.", "/etc/keel/spec.yaml"])
    lab.exec(B, ["keel", "spec", "apply"])


def cut_after(lab: Lab, report: Report, which: Sequence[Name], work: Callable[[Lab], None]) -> None:
    """Repeat the work if a control survives, as it does after a `sync` anywhere on this machine."""
    for _ in range(ATTEMPTS):
        for name in which:
            lab.exec(name, ["sh", "-euc", f"rm -f /{CONTROL}; echo unsynced > /{CONTROL}"])
        work(lab)
        for name in which:
            lab.exec(name, ["sh", "-euc", BEFORE_THE_CUT])
        for name in which:
            lab.machine(name).freeze(frozen=True)
        before = contents(lab, which)
        lab.kill(*which)
        after = contents(lab, which)
        lost = {file for file in before if before[file] != after.get(file)}
        controls = {f"{name}:{CONTROL}" for name in which}
        report.expect(lost <= controls, f"{work.__name__}: of {len(before)} files, lost {lost}")
        lab.start(*which)
        if lost == controls:
            return
    raise Failed(f"{work.__name__}: no power cut has lost the unsynced control")


def contents(lab: Lab, which: Sequence[Name]) -> dict[str, bytes]:
    """Return keel's complete files and the controls. A link stands for the name of its target."""
    found = {}
    for name in which:
        root = lab.machine(name).disk / "upper"
        paths = [path for place in PLACES for path in (root / place).rglob("*")]
        for path in (*paths, *(root / file for file in (*SINGLE_FILES, CONTROL))):
            label = f"{name}:{path.relative_to(root)}"
            if path.is_symlink():
                found[label] = bytes(path.readlink())
            elif path.is_file() and not path.name.endswith((".keel-tmp", ".new")):
                found[label] = path.read_bytes()
    return found
