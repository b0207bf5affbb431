"""Refuses the commands that change something on a machine that may be a copy of a member.

Invariants:
* The entry point calls `check` before every command, and also before a dry run.
* A command that changes something is refused unless it is listed here. So a new command is safe by
  default.
"""

from collections.abc import Mapping
from typing import Any

from keel.cli.parser import Invocation
from keel.ports import Host
from keel.results.errors import KeelError

PERMITTED = frozenset(
    {
        # These commands connect this machine, so that keel can find out whether it is a copy.
        # The members learn none of its settings meanwhile (keel.mesh.node.self_record).
        "keel mesh up",
        "keel mesh sync",
        "keel mesh resolve",
        "keel mesh doctor",
        "keel spec apply",
        "keel network confirm",
        "keel network undo",
        # The original needs its alerts and backups while a copy runs. No member is affected.
        "keel mesh etcd alert",
        "keel mesh etcd backup now",
        "keel mesh etcd backup copy",
        "keel mesh etcd backup open",
    }
)


def check(call: Invocation, host: Host) -> None:
    command, options = call.command, call.options
    if not command.changes or command.read_only(options) or _is_permitted(call.path, options):
        return
    from keel.mesh.node import own_machine, store  # --help does not need these modules.

    try:
        node = store.load(host)
    except KeelError:
        if own_machine.is_foreign(host):
            raise
        return  # The command repairs the state, or reports the error.
    if node is not None:
        own_machine.refuse_command(host, node)


def _is_permitted(path: str, options: Mapping[str, Any]) -> bool:
    return path in PERMITTED or (path == "keel mesh leave" and options["copy"])
