"""Lets postgres_fdw, dblink and subscriptions use the services of ~postgres/.pg_service.conf.

libpq reads one file of the user, and then the system's file. Patroni's unit names the playbook's
file as the first, so that no service of the operator can stop the replication. If the system has no
file, a link puts the user's file into that place.

Prints `linked` for a new link, or a warning. With `--dry-run`, nothing is changed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path

from keel_postgresql.host import Host

OF_USER = "/var/lib/postgresql/.pg_service.conf"
OF_SYSTEM = "/etc/postgresql-common/pg_service.conf"


def services(path: Path) -> set[str]:
    """Return the services that this process can read."""
    if not path.is_file() or not os.access(path, os.R_OK):
        return set()
    return set(re.findall(r"^\s*\[(.*?)\]", path.read_text(errors="replace"), re.MULTILINE))


def main(host: Host, arguments: Sequence[str]) -> int:
    of_user, of_system = host.layout.path(OF_USER), host.layout.path(OF_SYSTEM)
    if of_user.exists() and not os.path.lexists(of_system):
        if "--dry-run" not in arguments:
            of_system.symlink_to(of_user)
        host.say("linked")
        return 0
    host.become_postgres()
    if hidden := services(of_user) - services(of_system):
        host.say(
            f"Warning: the server cannot use these services of {OF_USER}: "
            f"{', '.join(sorted(hidden))}. Hint: copy those services to {OF_SYSTEM}."
        )
    return 0
