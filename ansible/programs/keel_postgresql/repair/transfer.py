"""Patroni runs this program as pg_basebackup, for every attempt to copy the database.

Patroni repeats a failed attempt after a few seconds, without end. If the cause lasts, each attempt
would send the whole database again, and might fill the disk that etcd shares.

Invariants:
* The source is a promoted primary. Patroni copies any host that has the lock, and the copy of a
  candidate would then count as a second host that lacks nothing.
* No transfer begins that is known to fail.
* After a failure that no new attempt fixes, the next one waits for an hour, or for more room.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress

from keel_postgresql import patroni, room
from keel_postgresql.failover import record
from keel_postgresql.host import HOUR, MB, Failure, Host, SqlError
from keel_postgresql.patroni import Config
from keel_postgresql.repair.policy import Refusal
from keel_postgresql.repair.primary import Primary, find_healthy
from keel_postgresql.retry import repeat

SOURCE = "--dbname="
POLL_SECONDS = 20
PAUSE_SECONDS = 10
LASTING = re.compile(
    "No space left|Disk quota|Permission denied|Read-only file system|Input/output error"
    "|is not empty|checksum"
)


def find_source(host: Host, config: Config, arguments: Sequence[str]) -> Primary:
    """Return the primary, if Patroni's arguments name it. Raises Failure and SqlError."""
    primary = find_healthy(host, config)
    named = [one.removeprefix(SOURCE) for one in arguments if one.startswith(SOURCE)]
    if not primary or [host.parse_address(one).get("host") for one in named] != [primary.address]:
        raise Failure("its source has not been promoted, and may lack commits.")
    return primary


def require_place(host: Host, primary: Primary) -> None:
    """Raise Refusal if a copy would fail on this host."""
    with suppress(SqlError):  # pg_basebackup also works while all other connections are in use.
        primary.require_directories()
        if (size := primary.size()) > room.usable_bytes(host):
            text = f"it needs {size // MB} MB, and the disk has no room for that"
            raise Refusal(text, "make room")


def has_place(host: Host, primary: Primary) -> bool:
    try:
        require_place(host, primary)
    except Refusal:
        return False
    return True


def enter_list(host: Host, config: Config) -> None:
    """Let later promotions count this host, before it can confirm a commit. Raises Failure."""

    def step() -> None:
        known = record.read(host, config.api)
        record.add_hosts(host, config, known, [config.name])
        record.note_return(host, config, known)

    # After a failure, Patroni deletes the finished copy.
    repeat(host, step, attempts=HOUR // PAUSE_SECONDS, pause=PAUSE_SECONDS)


def wait_for(host: Host, condition: Callable[[], bool]) -> None:
    deadline = host.monotonic() + HOUR
    while host.monotonic() < deadline:
        host.sleep(POLL_SECONDS)
        if condition():
            return


def main(host: Host, arguments: Sequence[str]) -> int:
    config = patroni.read_config(host)
    try:
        primary = find_source(host, config, arguments)
    except (Failure, SqlError) as error:
        host.say(f"The copy of the database waits, because {' '.join(str(error).split())}")
        return 1
    try:
        require_place(host, primary)
    except Refusal as refusal:
        host.say(f"The copy of the database waits, because {refusal}. Hint: {refusal.hint}.")
        wait_for(host, lambda: has_place(host, primary))
        return 1  # The arguments may name a former primary by now.
    # Patroni's variables name the file with the password, and the deadlines.
    variables = {name: value for name, value in os.environ.items() if name.startswith("PG")}
    program = host.layout.bin / "pg_basebackup"
    done = host.run(program, *arguments, seconds=None, environment=variables)
    if messages := (done.output + done.errors).strip():
        host.say(messages)
    if done.status == 0:
        enter_list(host, config)
        return 0
    if not LASTING.search(done.errors):
        host.sleep(PAUSE_SECONDS)
        return 1
    host.say(
        "The copy of the database has failed, and the next attempt waits for an hour, or for more"
        " room. Hint: remove the cause above, and run `systemctl restart patroni`."
    )
    enough = room.usable_bytes(host) + room.data_disk(host).total // 20
    wait_for(host, lambda: room.usable_bytes(host) >= enough)
    return 1
