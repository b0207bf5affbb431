"""The commands for Patroni, for another host, and for the playbook.

prepare-start       prints the members of etcd with which Patroni can start
guard               succeeds if this host may be promoted
may-rewind          succeeds if a rewind of this host discards no acknowledged commit
compare             holds this standby if its primary has lost a commit
has-room            succeeds if this host has enough room to take over
consent             lets this host be promoted once, although it may lack commits
keep-hosts NAME...  removes all other hosts from the list, unless their Patroni runs
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from keel_postgresql import patroni, room
from keel_postgresql.failover import guard, hold, record, start
from keel_postgresql.host import Failure, Host, SqlError
from keel_postgresql.repair.primary import find_healthy, find_promoted
from keel_postgresql.retry import repeat

RECORD_ATTEMPTS = 5
"""Patroni does not repeat a failed rewind, so a short outage of etcd would cost a whole copy."""


def require_rewindable(host: Host) -> None:
    config = patroni.read_config(host)
    if hold.read(host):
        raise Failure(
            "This host is not rewound, because it has commits that a primary has lost."
            f" Hint: choose a history. See {hold.MANUAL}."
        )

    def must_keep_data() -> bool:
        if (primary := find_promoted(host, config)) is None:
            raise Failure("This host is not rewound, because no primary with the lock responds.")
        return primary.may_lack_commits()

    if repeat(host, must_keep_data, attempts=RECORD_ATTEMPTS, pause=2):
        raise Failure(
            "This host is not rewound, because it may have commits that the primary lacks."
            " postgresql-repair keeps its data, and makes a new copy."
        )


def keep_hosts(host: Host, names: Collection[str]) -> None:
    """Raises Failure and SqlError."""
    config = patroni.read_config(host)
    known = record.read(host, config.api)
    record.add_hosts(host, config, known, ())
    running = {one.name for one in patroni.members(host, config)}
    if not (gone := known.hosts.difference(names, running)):
        return
    shown = ", ".join(sorted(gone))
    primary = find_healthy(host, config)
    # A host leaves the list only after a standby that stays has all of the primary's log.
    if primary is None or not primary.current_standbys() & (known.hosts - gone):
        raise Failure(f"A promotion still waits for {shown}, until a standby has caught up.")
    record.remove_hosts(host, config, gone)
    host.say(f"A promotion no longer waits for {shown}.")


def main(host: Host, arguments: Sequence[str]) -> int:
    host.become_postgres()
    match list(arguments):
        case ["prepare-start"]:
            host.say(",".join(start.prepare(host)))
        case ["guard"]:
            return 0 if guard.allows_promotion(host) else 1
        case ["may-rewind"]:
            require_rewindable(host)
        case ["compare"]:
            try:
                hold.compare_before_connecting(host)
            except SqlError as error:
                raise Failure(f"The last commits cannot be compared: {error}") from None
        case ["has-room"]:
            return 0 if room.can_take_over(host) else 1
        case ["consent"]:
            record.consent(host).touch()
        case ["keep-hosts", *names] if names:
            try:
                keep_hosts(host, names)
            except SqlError as error:
                raise Failure(f"The primary cannot be asked: {error}") from None
        case _:
            raise Failure(
                "The command must be prepare-start, guard, may-rewind, compare, has-room, consent"
                " or keep-hosts."
            )
    return 0
