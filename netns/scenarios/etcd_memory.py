"""A voter of 512 MB survives 9,000 writes of one value of 50 kB. With values of 1 MB, the status
warns before the kernel kills etcd, and then names the kill. More memory is the cure."""

from __future__ import annotations

from pathlib import Path

from netns import inside
from netns.machines import memory_limit
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, memory, mesh

NAME = "etcd_memory"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = names(3)
HIGH, KILLED = "etcd-memory-high", "etcd-memory-killed"
WRITE_SECONDS = 1800.0
CLIENT = Path(inside.__file__).parent / "rewrite_key.py"
START_CLIENT = f'{etcdcluster.ENV}exec python3 -c "$1" "$ETCDCTL_CACERT" "$ETCDCTL_CERT" "$2" "$3"'


def run(lab: Lab, report: Report) -> None:
    keep_one_voter(lab)
    lab.use_real_disk(A, "ext4", megabytes=1024)  # The default does not fit into a guest.
    boot_with(lab, megabytes=512)
    for step in (survive, warn, kill):
        step(lab, report)
    boot_with(lab, megabytes=4096)
    report.expect(etcdcluster.put(lab, A, "after", "the kill"), "with more memory, etcd serves")
    report.expect({HIGH, KILLED}.isdisjoint(hints.codes(lab, A)), "both warnings have ended")


def keep_one_voter(lab: Lab) -> None:
    """Each member keeps the same log, and the lab's link would need long for so much data."""
    mesh.wait_for_cluster(lab, (A, B, C))
    lab.exec(C, ["keel", "mesh", "leave", "--confirm", C])
    lab.exec(B, ["keel", "mesh", "leave", "--one-voter", "--confirm", B])
    lab.kill(B, C)


def boot_with(lab: Lab, *, megabytes: int) -> None:
    lab.limit_memory(A, megabytes)
    lab.start(A)
    etcdcluster.wait_for_voters(lab, (A,))


def rewrite_key(lab: Lab, *, count: int, size: int, check: bool = True) -> None:
    argv = ["sh", "-c", START_CLIENT, "rewrite", CLIENT.read_text(), str(count), str(size)]
    lab.exec(A, argv, timeout=WRITE_SECONDS, check=check)


def survive(lab: Lab, report: Report) -> None:
    rewrite_key(lab, count=9000, size=50_000)
    peak = memory.peak_megabytes(lab.machine(A).processes_of("etcd.service"))
    report.expect(not lab.machine(A).memory_kills(), f"nothing was killed; etcd had {peak:.0f} MiB")
    report.expect(HIGH not in hints.codes(lab, A), "that memory causes no warning")


def warn(lab: Lab, report: Report) -> None:
    def is_warned() -> bool:
        rewrite_key(lab, count=12, size=1_000_000)
        return HIGH in hints.codes(lab, A)

    lab.wait(is_warned, WRITE_SECONDS, HIGH)
    report.expect(not lab.machine(A).memory_kills(), f"{HIGH} comes before any kill")


def kill(lab: Lab, report: Report) -> None:
    def is_killed() -> bool:
        rewrite_key(lab, count=60, size=1_000_000, check=False)
        return lab.machine(A).memory_kills() > 0

    lab.wait(is_killed, WRITE_SECONDS, "the kernel to kill etcd")
    if memory_limit.is_v1():
        report.note(f"{KILLED} is not tested: systemd sees such a kill only in cgroup v2")
    else:
        hints.expect_raised(lab, report, A, KILLED)
