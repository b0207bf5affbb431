"""Three of five voters are lost after many small writes.

The two survivors compare their logs for a reset. The unit that reads the log must stay within its
MemoryMax=.
"""

from __future__ import annotations

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, memory

NAME = "etcd_reset_large"
LINK = "5ms,0ms,0%"
MEMBERS = 5
JOINED = True

A, B, C, D, E = EVERYONE = names(5)
WORKER = "keel-passes.service"
WRITE_SECONDS = 900
LARGE_WRITES = 60
"""Each write has 1.2 MB, so that etcd begins a second log file."""
WRITE = f"""\
{etcdcluster.ENV}\
for _ in $(seq {LARGE_WRITES}); do
  head -c 1200000 /dev/zero | tr '\\0' x | etcdctl --command-timeout=60s put large
done
# A minute of small writes. etcdctl's verdict on this machine's speed does not matter.
etcdctl --command-timeout=60s check perf --load=m || true
"""


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(A, ["sh", "-ec", WRITE], timeout=WRITE_SECONDS)
    report.expect(etcdcluster.put(lab, A, "last", "write"), "the log is written")
    lab.kill(C, D, E)
    log = lab.exec(B, ["ls", "/var/lib/keel-etcd/data/member/wal"]).stdout
    report.expect(log.count(".wal") >= 2, "b's log has two files of 64 MB")
    for name in (A, B):
        lab.wait(partial(has_no_leader, lab, name), PATIENCE_SECONDS, f"{name} to lose the leader")
    reset = ["keel", "mesh", "etcd", "reset", "--dead", C, "--dead", D, "--dead", E]
    lab.exec(A, reset, timeout=WRITE_SECONDS)
    peak = memory.peak_megabytes(lab.machine(B).processes_of(WORKER))
    limit = memory.limits()[WORKER]
    report.expect(0 < peak < limit / 2, f"b read its log with {peak:.0f} MB of {limit}")
    report.expect(etcdcluster.get(lab, A, "last") == "write", "the new cluster has the last write")


def has_no_leader(lab: Lab, name: Name) -> bool:
    return "no leader" in etcdcluster.etcdctl(lab, name, "endpoint", "status").stdout
