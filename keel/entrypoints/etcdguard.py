"""The start guard: ExecStartPre of etcd.service. Exit status 0 lets etcd start.

The guard runs as root, outside etcd's sandbox.
"""

import os
import sys
from functools import partial

from keel.entrypoints.composition_root import compose
from keel.mesh.etcd.local.start_guard import PeerChecks, guard
from keel.mesh.etcdclient import those_with_leader
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.mesh.reconcile.start_query import ask_members
from keel.places.paths import Paths

LEADER_SECONDS = 6.0
"""A first connection takes four round trips of 250 ms. A lost packet adds one to three seconds."""


def run(paths: Paths | None = None) -> int:
    """Return 0 if etcd may start. Otherwise raise Refused."""
    host = compose(verbose=False, stderr=sys.stderr, paths=paths)
    leaders = partial(those_with_leader, host.etcd_at, timeout_seconds=LEADER_SECONDS)
    peers = PeerChecks(leaders=leaders, report=partial(ask_members, host))
    invocation = os.environ.get("INVOCATION_ID", "")
    check = partial(guard, host, peers, invocation=invocation, environment=os.environ)
    allowed = run_with_repair(host, check)
    if allowed.needs_copy:
        from keel.mesh.etcd.backup import held_data  # Slow to import, and rarely needed.

        held_data.take_before_start(host)
    sys.stderr.write(f"etcd may start: {allowed.why}\n")
    return 0
