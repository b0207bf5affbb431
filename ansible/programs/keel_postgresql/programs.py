"""Starts a program by its name. This is the only module that knows the adapter.

Each program is a module with `main(host, arguments)`, which returns the exit status.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from pathlib import Path

from .host import Failure, Host
from .system import System

PROGRAMS = {
    # The operator's commands, in /usr/local/sbin.
    "keel-postgresql-backup": "backup.entry",
    "keel-postgresql-import": "imports.cli",
    # What the checks, the units and Patroni run, in /usr/local/lib/keel-postgresql.
    "cluster_health.py": "health.cluster",
    "pending_work.py": "health.pending",
    "extensions.py": "health.extensions",
    "check": "health.server",
    "repair.py": "timer",
    "copy": "repair.transfer",
    "failover": "failover.cli",
    "create_objects.py": "setup.objects",
}
"""The programs for which the playbook installs a launcher."""
PLAYBOOK_PROGRAMS = {
    "install": "setup.install",
    "write-files": "setup.files",
    "describe-host": "setup.description",
    "describe-versions": "setup.versions",
    "find-stranded": "failover.survivors",
    "check-parameters": "setup.parameters",
    "check-access-rules": "setup.access_rules",
    "write-pgpass": "setup.pgpass",
    "set-passwords": "setup.passwords",
    "link-services": "setup.services",
}
"""The programs that only the action keel.cluster.postgresql_program runs."""


def main(argv: Sequence[str]) -> int:
    """`argv` begins with the program's name or path."""
    name = (PROGRAMS | PLAYBOOK_PROGRAMS)[Path(argv[0]).name]
    module = importlib.import_module(f".{name}", __package__)
    host: Host = System()
    try:
        return int(module.main(host, argv[1:]))
    except (Failure, OSError) as failure:
        sys.stderr.write(f"{failure}\n")
        return failure.status if isinstance(failure, Failure) else 1
    except KeyboardInterrupt:
        sys.stderr.write("Interrupted. Hint: run the command again.\n")
        return 1
