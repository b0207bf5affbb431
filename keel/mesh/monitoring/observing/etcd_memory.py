"""Observes how much memory this node's etcd uses, and whether the kernel has killed it."""

from datetime import timedelta

from keel.mesh.etcd.local import failure
from keel.mesh.monitoring.deciding.etcd_report import Memory
from keel.ports import Host, UnitState


def observe(host: Host, unit: UnitState) -> Memory:
    last = failure.last(host, unit)
    killed_before = None
    if last is not None and last.result == failure.OUT_OF_MEMORY:
        killed_before = timedelta(seconds=last.seconds_ago)
    of_machine = host.machine.memory_bytes()
    return Memory(
        used_bytes=host.machine.process_memory_bytes(unit.main_pid) if unit.main_pid else 0,
        limit_bytes=min(of_machine, unit.memory_max_bytes or of_machine),
        killed_before=killed_before,
    )
