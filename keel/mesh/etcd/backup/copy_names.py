"""Names the copies of snapshots, and decides which files in a directory a node may delete.

This module is pure.

Invariants:
* A name contains the node, the mesh and the etcd cluster. So a new mesh, or a new cluster in the
  same mesh, never replaces a copy that the operator is about to restore.
* (N1) A node prunes only its own copies of the same mesh and cluster. It never prunes the copy that
  it has just written.
* (N2) keel 0.2 named its copies NODE-WEEKDAY.db. Such a file may belong to any mesh, so keel never
  deletes it.
"""

import contextlib
import re
from collections.abc import Iterable
from datetime import datetime

from msgspec import Struct

from keel.formats import old_formats
from keel.mesh.etcd.backup import retention
from keel.spec.model import Backup

PLAIN = ".db"
PARTIAL = ".part"
UNREADABLE = "_unreadable"
"""Follows the cluster's ID in the name of a copy that keel cannot restore."""
ID_DIGITS = 8
_SUFFIX = r"\.(?:db|sealed|age)"
_TIME = r"\d{8}T\d{6}Z"


class Series(Struct, frozen=True, kw_only=True):
    """One node's copies of one cluster. `mesh` and `cluster` are the first digits of the IDs."""

    node: str
    mesh: str
    cluster: str

    def __str__(self) -> str:
        return f"{self.node}-{self.mesh}-{self.cluster}"

    def name_by_time(self, taken: datetime, suffix: str) -> str:
        return f"{self}-{taken:%Y%m%dT%H%M%SZ}{suffix}"

    def name_by_weekday(self, taken: datetime, suffix: str) -> str:
        return f"{self}-{taken:%A}{suffix}".lower()

    def surplus(self, names: Iterable[str], written: str, keep: int) -> list[str]:
        """The copies that exceed `keep`, chosen by the rule for local snapshots (N1). Copies of the
        same snapshot in different formats count as one copy."""
        times = self._times((written, *sorted(names, reverse=True)))
        kept = [retention.Snapshot(taken=t, size_bytes=0) for t in dict.fromkeys(times.values())]
        pruned = {snapshot.taken for snapshot in retention.surplus(kept, Backup(keep=keep))}
        return [name for name, taken in times.items() if taken in pruned]

    def is_partial(self, name: str) -> bool:
        """Whether this node left the file behind when a copy was interrupted."""
        return bool(re.fullmatch(rf"{self._any_cluster()}{_SUFFIX}\.part", name))

    def unencrypted(self, names: Iterable[str]) -> tuple[str, ...]:
        """Shell patterns for this node's unencrypted copies, including those of keel 0.2 (N2)."""
        patterns = set()
        for name in names:
            if re.fullmatch(rf"{self._any_cluster()}\.db", name):
                patterns.add(f"{self.node}-{self.mesh}-*{PLAIN}")
            elif old_formats.is_weekday_copy(name, self.node, r"\.db"):
                patterns.add(name)
        return tuple(sorted(patterns))

    def _any_cluster(self) -> str:
        return rf"{self.node}-{self.mesh}-\w+-{_TIME}"

    def _times(self, names: Iterable[str]) -> dict[str, datetime]:
        times = {}
        for name in names:
            if match := re.fullmatch(rf"{self}-({_TIME}){_SUFFIX}", name):
                with contextlib.suppress(ValueError):  # keel did not write an invalid date
                    times[name] = datetime.fromisoformat(match[1])
        return times


class DirectoryRequest(Struct, frozen=True, kw_only=True):
    """What keel.system.copy_directory reads on its standard input."""

    source: str
    directory: str
    name: str
    series: Series
    keep: int


class DirectoryResult(Struct, frozen=True, kw_only=True):
    """What keel.system.copy_directory prints. `problem` is empty if the copy was written."""

    problem: str = ""
    notes: tuple[str, ...] = ()
    unencrypted: tuple[str, ...] = ()
