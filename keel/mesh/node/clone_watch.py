"""Detects a second machine that runs with this node's keys, and proves that to all members.

Only one machine may sign a node's self records. So each boot signs one, and notes in /run what it
has signed.

(W1) A self record of this node is foreign if this boot did not sign it, and it is newer than this
     boot's first record and not older than its last.
(W2) A machine answers a foreign record with two records of one counter. Every member that has both
     raises `clone`, also a member of an earlier release (keel.mesh.membership.members, N1).
(W3) The other machine finds those two foreign, and answers in the same way. When no answer has come
     for QUIET_SECONDS, a single record ends the warning.
(W4) The note is written before its records, so a crash never makes an own record look foreign.
"""

from collections.abc import Sequence
from datetime import datetime

from keel.mesh.membership import validation
from keel.mesh.membership.records import SelfRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.record_types import StateRecord
from keel.types import RecordHash, SigningKey

QUIET_SECONDS = 300.0
"""Each machine syncs every minute, and reaches the members only about half of the time."""


class Signed(StateRecord, frozen=True, kw_only=True):
    """self-signed.json. `counter` and `records` are of the last signature; floats are monotonic."""

    key: SigningKey
    counter: int
    records: tuple[RecordHash, ...]
    first_time: datetime
    first_at: float
    foreign_at: float | None = None


def load(host: Host, node: Node) -> Signed | None:
    """None if this boot has signed no self record with the node's key."""
    signed = store.load_hint(host, Signed, host.paths.self_signed)
    return signed if signed is not None and signed.key == node.key else None


def has_foreign_record(signed: Signed | None, node: Node) -> bool:
    """(W1)"""
    me = node.me
    if signed is None or me is None or me.self_record is None:
        return False
    is_new = me.self_record.counter >= signed.counter and me.self_record.time >= signed.first_time
    return is_new and not set(me.self_hashes) <= set(signed.records)


def is_cloned(host: Host, node: Node) -> bool:
    """Whether another machine has signed with this node's key within QUIET_SECONDS."""
    signed = load(host, node)
    if has_foreign_record(signed, node):
        return True
    if signed is None or signed.foreign_at is None:
        return False
    return host.clock.monotonic() - signed.foreign_at < QUIET_SECONDS


def needs_record(host: Host, node: Node, signed: Signed | None, last: SelfRecord) -> bool:
    """Whether a self record is due although nothing in it would change."""
    if signed is None or signed.counter > last.counter or has_foreign_record(signed, node):
        return True
    return len(signed.records) > 1 and not is_cloned(host, node)


def note(host: Host, node: Node, body: SelfRecord, records: Sequence[bytes]) -> None:
    """Note records that are about to be stored (W4). Hold the lock."""
    before, now = load(host, node), host.clock.monotonic()
    foreign_at = before.foreign_at if before else None
    signed = Signed(
        key=node.key,
        counter=body.counter,
        records=tuple(validation.record_names(raw)[0] for raw in records),
        first_time=min(before.first_time, body.time) if before else body.time,
        first_at=before.first_at if before else now,
        foreign_at=now if has_foreign_record(before, node) else foreign_at,
    )
    store.save_hint(host, host.paths.self_signed, signed)
    if load(host, node) == before:  # /run is full, and the old note would call the records foreign
        host.files.remove(host.paths.self_signed)
