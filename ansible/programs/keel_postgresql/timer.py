"""One pass of postgresql-repair.timer, which runs as postgres on every host."""

from __future__ import annotations

from collections.abc import Sequence

from keel_postgresql import patroni, sql
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.repair import slots, standby


def drop_lost_slots(host: Host) -> None:
    try:
        with sql.connect_here(host) as session:
            for name in slots.drop_lost(session):
                host.say(f"Dropped the slot for {name}, which kept no log any more.")
    except SqlError as error:
        if not sql.is_down(error):
            raise Failure(f"The slots cannot be examined: {error}") from None


def main(host: Host, _: Sequence[str]) -> int:
    standby.tend(host, patroni.read_config(host))
    drop_lost_slots(host)
    return 0
