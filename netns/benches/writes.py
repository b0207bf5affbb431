"""Times writes to a healthy cluster, for keel and for bare etcd at the same time.

One client runs on each leader. It writes sequentially over one connection, so no process is started
per write. Each write is timed from the request to the response.
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from netns import inside
from netns.benches.cuts import Side
from netns.benches.rows import Row
from netns.network.topology import Name
from netns.steps.leaders import leader_of

CLIENT = Path(inside.__file__).parent / "writes.py"
RATIO = 1.05
SPARE_SECONDS = 60.0
START_CLIENT = """\
eval "$(keel mesh etcd env)"
exec python3 - "$ETCDCTL_CACERT" "$ETCDCTL_CERT" "$1" bench-
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Written:
    """The durations and the failures of one client's writes."""

    took: tuple[float, ...]
    failures: tuple[str, ...]

    def __str__(self) -> str:
        ms = sorted(one * 1000 for one in self.took)
        p99 = ms[len(ms) * 99 // 100]
        return (
            f"{statistics.median(ms):.1f} ms median, {statistics.mean(ms):.1f} mean, {p99:.0f} p99;"
            f" {len(self.failures)} of {len(ms) + len(self.failures)} failed"
        )


def measure(keel: Side, bare: Side, names: Sequence[Name], seconds: float) -> Row:
    """Write to both clusters at once for the given time."""
    with ThreadPoolExecutor(2) as pool:
        ours, theirs = pool.map(lambda side: write(side, names, seconds), (keel, bare))
    return row(ours, theirs, seconds)


def write(side: Side, names: Sequence[Name], seconds: float) -> Written:
    argv = ["sh", "-c", START_CLIENT, "writes", f"{seconds}"]
    leader = leader_of(side.lab, names)
    text = CLIENT.read_text()
    done = side.lab.exec(leader, argv, input=text, timeout=seconds + SPARE_SECONDS)
    found = json.loads(done.stdout)
    return Written(took=tuple(found["took"]), failures=tuple(found["failures"]))


def row(ours: Written, theirs: Written, seconds: float) -> Row:
    """The goal limits the median, and allows no failed write with keel."""
    ratio = statistics.median(ours.took) / statistics.median(theirs.took)
    met = ratio <= RATIO and not ours.failures
    return Row(
        what=f"latency of writes through the leader, over {seconds:.0f} s",
        keel=str(ours),
        beside=f"bare etcd {theirs}",
        goal=f"at most {RATIO} x ({ratio:.3f}), no failure: {'met' if met else '**not met**'}",
    )
