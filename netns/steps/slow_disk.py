"""Each sync of the leader's etcd takes 1.5 s. Every member warns, and the hint cures the writes."""

from __future__ import annotations

import contextlib
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints
from netns.steps.leaders import leader_of

EVERYONE = names(3)
CODE = "etcd-disk-slow"
WRITES = 7


def leader_slowed(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    other = next(name for name in EVERYONE if name != leader)
    write_and_sample(lab, other, leader)
    report.expect(CODE not in hints.codes(lab, leader), "a fast disk causes no warning")
    with slow_syncs(lab, leader):
        write_and_sample(lab, other, leader)  # This sample may still include fast syncs.
        before = write_and_sample(lab, other, leader)
        raised = {name: hints.expect_raised(lab, report, name, CODE) for name in EVERYONE}
        status = lab.exec(other, ["keel", "mesh", "status", "--check"], check=False)
        report.expect(status.returncode == 1, f"status --check fails:\n{status.stdout}")
        raised[other].type("keel mesh etcd leader")
        for warning in raised.values():
            warning.expect_cleared()
        after = write_and_sample(lab, other, leader)
        report.expect(after < before, f"a write took {before:.1f} s, and now takes {after:.1f} s")


def write_and_sample(lab: Lab, writer: Name, sampled: Name) -> float:
    """Return the median seconds of some writes. Then start a sync, as its timer does."""
    seconds = []
    for number in range(WRITES):
        begun = time.monotonic()
        etcdcluster.etcdctl(lab, writer, "put", "key", str(number))
        seconds.append(time.monotonic() - begun)
    lab.exec(sampled, ["systemctl", "start", "keel-mesh-sync.service"])
    return statistics.median(seconds)


@contextlib.contextmanager
def slow_syncs(lab: Lab, name: Name, delay: str = "1500ms") -> Iterator[None]:
    (etcd,) = lab.machine(name).processes_of("etcd.service")
    calls = "fsync,fdatasync"
    argv = ["strace", "--follow-forks", "--quiet=all", "--output=/dev/null", f"--attach={etcd}"]
    argv += [f"--trace={calls}", f"--inject={calls}:delay_exit={delay}"]
    with subprocess.Popen(argv) as tracer:
        try:
            lab.wait(lambda: _is_traced(etcd), PATIENCE_SECONDS, "strace to attach")
            yield
        finally:
            tracer.terminate()


def _is_traced(pid: int) -> bool:
    threads = Path(f"/proc/{pid}/task").glob("*/status")
    return all("TracerPid:\t0\n" not in status.read_text() for status in threads)
