"""Remembers the member that had entries which this voter lacked when it last tried to start.

keel.mesh.etcd.local.start_order has the reason. The start guard writes the file, and the channel
reads it.
"""

from msgspec import Struct

from keel.mesh.etcd.local.start_order import WITNESS_SECONDS, LogReport, Witness
from keel.mesh.node import store
from keel.ports import Host
from keel.values.types import SigningKey


class Memory(Struct, frozen=True, kw_only=True):
    witness: Witness
    heard_at: float  # by the monotonic clock


def save(host: Host, key: SigningKey, report: LogReport) -> None:
    """A report that proves less does not replace the memory."""
    known = load(host)
    is_older = known and set(known.voters) == set(report.voters) and known.commit > report.commit
    if is_older or not report.voters:
        return
    witness = Witness(
        key=key,
        commit=report.commit,
        applied=report.applied,
        applied_term=report.applied_term,
        voters=report.voters,
    )
    memory = Memory(witness=witness, heard_at=host.clock.monotonic())
    store.save_optional(host, host.paths.start_witness, memory)


def load(host: Host) -> Witness | None:
    memory = store.load_optional(host, Memory, host.paths.start_witness)
    if memory is None or host.clock.monotonic() - memory.heard_at >= WITNESS_SECONDS:
        return None
    return memory.witness
