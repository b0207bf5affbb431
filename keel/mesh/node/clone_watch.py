"""Detects a second machine that runs with this node's keys, and proves that to all members.

Only one machine may sign a node's self records. So each boot signs a record, and notes in /run what
it has signed.

Invariants:
* (W1) A self record of this node is foreign if this boot did not sign it, its time is not before
  this boot's first record, and its counter is not below that of this boot's last record.
* (W3) One foreign record proves no second machine: a machine that returns to a snapshot with memory
  finds its own later record. So a machine answers the first foreign record with an ordinary record.
* A second machine is proven if it answers in turn, or if its record says `is_new_machine`. A
  machine then signs two records that have the same counter. Every member that has both shows the
  warning `clone` (keel.mesh.membership.members).
* The other machine finds those two records foreign, and answers in the same way. After
  QUIET_SECONDS without such an answer, a single record clears the warning.
* (W2) The note is written before its records. So after a crash, a record of this machine never
  looks foreign.
"""

from collections.abc import Sequence
from datetime import datetime

from keel.mesh.membership import validation
from keel.mesh.membership.records import SelfRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.values.record_types import StateRecord, replace
from keel.values.types import RecordHash, SigningKey

QUIET_SECONDS = 300.0
"""Each machine syncs every minute, and reaches the members only about half of the time."""


class Signed(StateRecord, frozen=True, kw_only=True):
    """self-signed.json.

    `counter` and `records` describe the last signature. The floats are monotonic times.
    """

    key: SigningKey
    counter: int
    records: tuple[RecordHash, ...]
    first_time: datetime
    first_at: float
    foreign_at: float | None = None
    twin_at: float | None = None


def load(host: Host, node: Node) -> Signed | None:
    """Return None if this boot has signed no self record with the node's key."""
    signed = store.load_optional(host, Signed, host.paths.self_signed)
    return signed if signed is not None and signed.key == node.key else None


def has_foreign_record(signed: Signed | None, node: Node) -> bool:
    """Whether another machine has signed this node's newest self record (W1)."""
    me = node.me
    if signed is None or me is None or me.self_record is None:
        return False
    is_new = me.self_record.counter >= signed.counter and me.self_record.time >= signed.first_time
    return is_new and not set(me.self_hashes) <= set(signed.records)


def is_cloned(host: Host, node: Node) -> bool:
    """Whether this node has found a foreign record within QUIET_SECONDS. See also `has_twin`."""
    signed = load(host, node)
    if signed is None:
        return False
    return has_foreign_record(signed, node) or _is_recent(host, signed.foreign_at)


def has_twin(host: Host, node: Node) -> bool:
    """Whether a second machine has provably run with this node's key within QUIET_SECONDS (W3)."""
    signed = load(host, node)
    if signed is None:
        return False
    return _is_proof_of_twin(host, signed, node) or _is_recent(host, signed.twin_at)


def _is_proof_of_twin(host: Host, signed: Signed | None, node: Node) -> bool:
    """Whether the node's newest record cannot be from a later state of this machine (W3)."""
    if signed is None or node.me is None or not has_foreign_record(signed, node):
        return False
    foreign = set(node.me.self_hashes) - set(signed.records)
    is_new_machine = node.me.facts.is_new_machine
    return is_new_machine or len(foreign) > 1 or _is_recent(host, signed.foreign_at)


def _is_recent(host: Host, time: float | None) -> bool:
    return time is not None and host.clock.monotonic() - time < QUIET_SECONDS


def needs_record(host: Host, node: Node, signed: Signed | None, last: SelfRecord) -> bool:
    """Whether a self record is due although nothing in it would change."""
    if signed is None or signed.counter > last.counter or has_foreign_record(signed, node):
        return True
    return len(signed.records) > 1 and not is_cloned(host, node)


def lacks_noted_record(host: Host) -> bool:
    """Whether the roster lacks the record that this boot has noted last.

    Either that record is still due, or the state was restored without a boot.
    """
    node = store.require(host)
    signed = load(host, node)
    last = node.me.self_record if node.me else None
    return signed is not None and last is not None and signed.counter > last.counter


def demand_record(host: Host, node: Node) -> None:
    """Make a self record due, as a crash after `note` does. The caller holds the lock.

    The demand outlasts an outage, in which the node may not sign. A new boot signs a record anyway.
    """
    signed = load(host, node)
    if signed is not None and not has_foreign_record(signed, node):
        store.save_optional(
            host, host.paths.self_signed, replace(signed, counter=signed.counter + 1)
        )


def note(host: Host, node: Node, body: SelfRecord, records: Sequence[bytes]) -> None:
    """Note records that are about to be stored (W2). The caller holds the lock."""
    before = load(host, node)
    now = host.clock.monotonic()
    foreign_at = before.foreign_at if before else None
    twin_at = before.twin_at if before else None
    signed = Signed(
        key=node.key,
        counter=body.counter,
        records=tuple(validation.record_names(raw)[0] for raw in records),
        first_time=min(before.first_time, body.time) if before else body.time,
        first_at=before.first_at if before else now,
        foreign_at=now if has_foreign_record(before, node) else foreign_at,
        twin_at=now if _is_proof_of_twin(host, before, node) else twin_at,
    )
    store.save_optional(host, host.paths.self_signed, signed)
    if load(host, node) == before:  # /run is full. By the old note, the records would be foreign.
        host.files.remove(host.paths.self_signed)
