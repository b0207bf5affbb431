"""A client that writes continuously through one member, and the check that no write is lost."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count, pairwise

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster

ACKED = "/run/writer-acked"
STOP = "/run/writer-stop"
LOOP = f"""\
prefix=$1
number=0
until [ -e {STOP} ]; do
  number=$((number + 1))
  set -- --dial-timeout=2s --command-timeout=15s put $prefix$number $number
  reply=$(exec 2>/dev/null; {etcdcluster.ETCDCTL})
  if [ "$reply" = OK ]; then echo "$number $(date +%s.%N)" >>{ACKED}; fi
  sleep 0.5
done
"""
_WRITERS = count(1)


class Writer:
    """Writes numbered keys through one member, until `judge` is called.

    Each writer has its own prefix, because an earlier writer's key would hide a lost write.
    """

    def __init__(self, lab: Lab, name: Name) -> None:
        self.lab = lab
        self.name = name
        self.prefix = f"life-{next(_WRITERS)}-"
        lab.exec(name, ["rm", "-f", ACKED, STOP])
        self.process = lab.popen(name, ["sh", "-c", LOOP, "writer", self.prefix])

    def acked(self) -> set[int]:
        """Return the numbers of the writes that have been acknowledged."""
        return {int(number) for number, _ in self._log()}

    def longest_pause(self) -> float:
        """Return the longest time between two acknowledged writes, in seconds."""
        times = [float(when) for _, when in self._log()]
        return max((late - soon for soon, late in pairwise(times)), default=0.0)

    def _log(self) -> list[tuple[str, str]]:
        """Return the number and the time of each acknowledged write."""
        done = self.lab.exec(self.name, ["cat", ACKED], check=False)
        words = [line.partition(" ") for line in done.stdout.splitlines()]
        return [(number, when) for number, _, when in words if when]

    def judge(self, report: Report, members: Sequence[Name]) -> None:
        """Stop writing, and check that each member has every acknowledged write. Raises Failed."""
        self.lab.exec(self.name, ["touch", STOP])
        self.process.communicate(timeout=PATIENCE_SECONDS)
        wanted = self.acked()
        for name in members:
            read = etcdcluster.get_all(self.lab, name, self.prefix)
            lost = [one for one in wanted if read.get(f"{self.prefix}{one}") != str(one)]
            report.expect(
                bool(wanted) and not lost,
                f"{len(wanted)} acknowledged writes read back through {name}"
                f"{f', lost {lost}' if lost else ''}",
            )
