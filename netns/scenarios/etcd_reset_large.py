"""Three of five voters die after many small writes. The two survivors compare their logs for a
reset, and the unit that reads the log stays within its MemoryMax=.
"""

from __future__ import annotations

from netns import etcdcluster, memory
from netns.lab import Lab
from netns.scenario import Report
from netns.topology import names

NAME = "etcd_reset_large"
LINK = "5ms,0ms,0%"
MEMBERS = 5
JOINED = True
LONG = True

A, B, C, D, E = EVERYONE = names(5)
WORKER = "keel-passes.service"
WRITE_SECONDS = 900
LARGE_WRITES = 70
"""Of one megabyte each: etcd then begins a second file of its log."""
SMALL_WRITES = 20_000
WRITE = f"""
import base64, os, requests
from concurrent.futures import ThreadPoolExecutor

def write(count, size):
    session = requests.Session()
    body = {{"key": "a2V5", "value": base64.b64encode(bytes(size)).decode()}}
    for _ in range(count):
        session.post(
            os.environ["ETCDCTL_ENDPOINTS"] + "/v3/kv/put", json=body,
            cert=os.environ["ETCDCTL_CERT"], verify=os.environ["ETCDCTL_CACERT"],
        ).raise_for_status()

write({LARGE_WRITES}, 1 << 20)
with ThreadPoolExecutor(50) as pool:
    list(pool.map(write, [{SMALL_WRITES} // 50] * 50, [8] * 50))
"""


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(A, ["sh", "-c", f"{etcdcluster.ENV}python3 -"], input=WRITE, timeout=WRITE_SECONDS)
    report.expect(etcdcluster.put(lab, A, "last", "write"), "the log is written")
    lab.kill(C, D, E)
    log = lab.exec(B, ["ls", "/var/lib/keel-etcd/data/member/wal"]).stdout
    report.expect(log.count(".wal") >= 2, "b's log has two files of 64 MB")
    reset = ["keel", "mesh", "etcd", "reset", "--dead", C, "--dead", D, "--dead", E]
    lab.exec(A, reset, timeout=WRITE_SECONDS)
    peak = memory.peak_megabytes(lab.machine(B).processes_of(WORKER))
    limit = memory.limits()[WORKER]
    report.expect(0 < peak < limit / 2, f"b read its log with {peak:.0f} MB of {limit}")
    report.expect(etcdcluster.get(lab, A, "last") == "write", "the new cluster has the last write")
