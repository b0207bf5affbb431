"""Warns about the members' slow disks, and about their disks with little free space. Pure.

keel.mesh.monitoring.observing.slow_disk and keel.mesh.monitoring.observing.space judge the disks.
"""

from collections.abc import Iterator

from keel.mesh.membership.members import View
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import warn, with_remedy
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.results.remedy import Remedy, run

OWN_DISK = "own-disk"  # A value of `Problem.reason`.


def low_elsewhere(mesh: MeshReport) -> Iterator[Problem]:
    """A member that is down has a warning already."""
    for report in mesh.members:
        if report.member.facts.has_low_disk and report.state in (Liveness.UP, Liveness.SUSPECT):
            paths = "/var/lib/keel" + (" /var/lib/keel-etcd" if report.member.capable else "")
            yield warn(Code.DISK_LOW, subject=report.member.display, detail=paths)


def warnings(view: View, etcd: EtcdReport) -> Iterator[Problem]:
    """A write waits for the leader and for a quorum, so another slow voter causes no warning."""
    if not etcd.known.leader:
        return
    voters = [member for member in view.members if member.key in etcd.serving_voters]
    slow = [voter for voter in voters if voter.facts.has_slow_disk]
    fast = [voter.display for voter in voters if voter not in slow]
    for voter in slow:
        name = voter.display
        warning = warn(Code.ETCD_DISK_SLOW, subject=name)
        examine = run("keel mesh doctor", "to test the disk", on=name)
        if len(fast) < etcd.quorum:
            remedy = Remedy.of(examine, "stop other heavy writers there, or use a faster disk")
            yield with_remedy(warning, remedy)
        elif voter.address == etcd.known.leader_at:
            move = run(f"keel mesh etcd leader {min(fast)}", "to move the leadership")
            yield with_remedy(warning, Remedy.of(move, examine))
