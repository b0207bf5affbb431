"""Patroni runs this program as pg_basebackup, for every attempt to copy the database.

Patroni repeats a failed attempt after a few seconds, without end. If the cause lasts, each attempt
would send the whole database again, and might fill the disk that etcd shares.

Invariants:
* No transfer begins that is known to fail.
* After a failure that no new attempt cures, the next one waits for an hour, or for more room.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence

from keel_postgresql import patroni, room
from keel_postgresql.host import HOUR, MB, Host, SqlError
from keel_postgresql.repair.primary import find_healthy

POLL_SECONDS = 20
PAUSE_SECONDS = 10
LASTING = re.compile(
    "No space left|Disk quota|Permission denied|Read-only file system|Input/output error"
    "|is not empty|checksum"
)


def find_obstacle(host: Host) -> str:
    """Return why a copy would fail, with the cure, or an empty text."""
    try:
        primary = find_healthy(host, patroni.read_config(host))
        if primary is None:
            return ""
        missing, size = primary.missing_directories(), primary.size()
    except SqlError:
        return ""  # pg_basebackup reports a primary that it cannot reach.
    if missing:
        return f"{missing.text}. Hint: {missing.hint}."
    if room.usable_bytes(host) < size:
        return f"it needs {size // MB} MB, and the disk has no room for that. Hint: make room."
    return ""


def wait_for(host: Host, condition: Callable[[], bool]) -> None:
    deadline = host.monotonic() + HOUR
    while host.monotonic() < deadline:
        host.sleep(POLL_SECONDS)
        if condition():
            return


def main(host: Host, arguments: Sequence[str]) -> int:
    if obstacle := find_obstacle(host):
        host.say(f"The copy of the database waits, because {obstacle}")
        wait_for(host, lambda: not find_obstacle(host))
        return 1  # The arguments may name a former primary by now.
    # Patroni's variables name the file with the password, and the deadlines.
    variables = {name: value for name, value in os.environ.items() if name.startswith("PG")}
    program = host.layout.bin / "pg_basebackup"
    done = host.run(program, *arguments, seconds=None, environment=variables)
    if messages := (done.output + done.errors).strip():
        host.say(messages)
    if done.status == 0:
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
