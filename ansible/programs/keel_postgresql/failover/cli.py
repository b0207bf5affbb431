"""The commands for Patroni, for another host, and for the playbook.

guard       succeeds if this host may be promoted
has-room    succeeds if this host has enough room to take over
consent     lets this host be promoted once, although it may lack commits
"""

from __future__ import annotations

from collections.abc import Sequence

from keel_postgresql import room
from keel_postgresql.failover import guard, record
from keel_postgresql.host import Failure, Host


def main(host: Host, arguments: Sequence[str]) -> int:
    host.become_postgres()
    match list(arguments):
        case ["guard"]:
            return 0 if guard.allows_promotion(host) else 1
        case ["has-room"]:
            return 0 if room.can_take_over(host) else 1
        case ["consent"]:
            record.consent(host).touch()
            return 0
        case _:
            raise Failure("The command must be guard, has-room or consent.")
