"""Fills etcd, writes at a fixed rate, and watches a member's copy of the data."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import STANDARD, Report
from netns.steps import etcdcluster, mesh

INSIDE = Path(inside.__file__).parent
NARROW = replace(STANDARD, rate=60_000)
VALUE_BYTES = 1 << 15  # Larger values would leave a fifth of the file unused.
LOG_ENTRIES = 4000  # more than etcd keeps
REWRITE = f'{etcdcluster.ENV}exec python3 -c "$1" "$ETCDCTL_CACERT" "$ETCDCTL_CERT" "$2" 10'
OVERFILL = f"""\
{etcdcluster.ENV}number=0
while head -c 1000000 /dev/zero | tr '\\0' x | etcdctl put large/more$number; do
  number=$((number + 1))
done
"""


class Rewriter:
    """Rewrites one small key through a member, until `judge` is called."""

    def __init__(self, lab: Lab, name: Name, *, per_second: int) -> None:
        program = (INSIDE / "rewrites.py").read_text()
        self.process = lab.popen(name, ["sh", "-c", REWRITE, "rewriter", program, str(per_second)])

    def judge(self, report: Report) -> None:
        """Stop writing. Raises Failed if any write has failed."""
        result = json.loads(self.process.communicate("", timeout=PATIENCE_SECONDS)[0])
        count, errors = result["acknowledged"], result["errors"]
        what = f"{count} writes were acknowledged, and {len(errors)} failed {errors[:3] or ''}"
        report.expect(count > 0 and not errors, what)


def etcd_status(lab: Lab, name: Name) -> Any:
    return etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]


def fill(lab: Lab, name: Name, *, megabytes: int) -> None:
    argv = ["python3", "-", "large/", "0", str((megabytes << 20) // VALUE_BYTES), str(VALUE_BYTES)]
    lab.exec(name, argv, input=(INSIDE / "fill_keys.py").read_text())


def overfill(lab: Lab, name: Name) -> None:
    """Write until the quota stops the writes."""
    lab.exec(name, ["sh", "-c", OVERFILL])


def outrun_log(lab: Lab, report: Report, name: Name) -> None:
    """Write until a member that is away needs the whole database."""
    goal = etcd_status(lab, name)["raftIndex"] + LOG_ENTRIES
    writer = Rewriter(lab, name, per_second=200)
    lab.wait(lambda: etcd_status(lab, name)["raftIndex"] > goal, PATIENCE_SECONDS, "the writes")
    writer.judge(report)


def expect_shown(lab: Lab, report: Report, *, at: Name, member: Name, source: Name) -> Any:
    """Wait until the status of `at` has all figures of the member's copy, and return them."""
    found: list[Any] = []

    def is_shown() -> bool:
        found[:] = mesh.status(lab, at)["etcd"]["data_copies"]
        return bool(found) and found[0]["seconds_left"] is not None

    lab.wait(is_shown, PATIENCE_SECONDS, f"{at} to show the copy")
    (copy,) = found
    report.expect((copy["member"], copy["from"]) == (member, source), f"{at}: {copy['text']}")
    return copy
