"""Finds and drops the replication slots that have exceeded max_slot_wal_keep_size.

Such a slot never keeps log again, although its standby may stream. Patroni creates a new one.
"""

from __future__ import annotations

from keel_postgresql.host import Session, SqlError

LOST = "pg_replication_slots where slot_type = 'physical' and invalidation_reason is not null"
ATTEMPTS = 5
"""A standby may take its slot again before the slot is dropped."""


def find_lost(session: Session) -> list[str]:
    return [name for (name,) in session.query(f"select slot_name from {LOST}")]  # noqa: S608


def drop_lost(session: Session) -> list[str]:
    """Return the names of the dropped slots. Raises SqlError."""
    actions = "pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name)"
    failures = 0
    while True:
        try:
            return [row[0] for row in session.query(f"select slot_name, {actions} from {LOST}")]  # noqa: S608
        except SqlError:
            failures += 1
            if failures == ATTEMPTS:
                raise
