"""One pass of postgresql-repair.timer, which runs as postgres on every host."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from keel_postgresql import patroni, sql
from keel_postgresql.failover import election, hold
from keel_postgresql.host import Host, SqlError
from keel_postgresql.repair import slots, standby


def drop_lost_slots(host: Host) -> None:
    # The check postgresql-slots reports a slot that stays, and a server that cannot be asked.
    with suppress(SqlError), sql.connect_here(host) as session:
        for name in slots.drop_lost(session):
            host.say(f"Dropped the slot for {name}, which kept no log any more.")


def main(host: Host, _: Sequence[str]) -> int:
    config = patroni.read_config(host)
    election.tend(host, config)
    hold.tend(host, config)
    standby.tend(host, config)
    drop_lost_slots(host)
    return 0
