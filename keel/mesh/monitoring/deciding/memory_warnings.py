"""Warns about the memory of this node's etcd. Pure.

All members keep the same writes in memory, so equal machines run out of memory together.
"""

from collections.abc import Iterator
from datetime import timedelta

from keel.mesh.monitoring.deciding.etcd_report import Memory
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem

HIGH_PERCENT = 60  # On 512 MB, the kernel, systemd and keel need most of the rest.
KILL_SHOWN_FOR = timedelta(hours=1)


def warnings(memory: Memory) -> Iterator[Problem]:
    limit = f"{memory.limit_bytes >> 20} MiB"
    if memory.killed_before is not None and memory.killed_before < KILL_SHOWN_FOR:
        yield warn(Code.ETCD_MEMORY_KILLED, detail=limit)
    if memory.used_bytes * 100 >= memory.limit_bytes * HIGH_PERCENT:
        yield warn(Code.ETCD_MEMORY_HIGH, detail=f"{memory.used_bytes >> 20} MiB of {limit}")
