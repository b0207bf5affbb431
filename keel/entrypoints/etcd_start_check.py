"""The full check of whether etcd may start. With a permit, keel.entrypoints.etcdguard skips it."""

import contextlib
import os
import sys
from functools import partial

from keel.errors import KeelError
from keel.mesh.etcd.local import start_permit
from keel.mesh.etcd.local.start_guard import PeerChecks, encode_loaded, guard
from keel.mesh.etcdclient import those_with_leader
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.mesh.reconcile.start_query import ask_members
from keel.ports import Host

LEADER_SECONDS = 6.0
"""A first connection takes four round trips of 250 ms. A lost packet adds one to three seconds."""


def peer_checks(host: Host) -> PeerChecks:
    leaders = partial(those_with_leader, host.etcd_at, timeout_seconds=LEADER_SECONDS)
    return PeerChecks(leaders=leaders, report=partial(ask_members, host))


def check(host: Host) -> None:
    start = partial(guard, host, peer_checks(host), invocation=os.environ.get("INVOCATION_ID", ""))
    allowed = run_with_repair(host, partial(start, environment=os.environ))
    sys.stderr.write(f"etcd may start: {allowed.why}\n")


def permit(host: Host, peers: PeerChecks) -> None:
    """Check the start for a bootstrap now, and leave a permit for the guard.

    A refusal leaves no permit. The guard then repeats the check and logs the refusal.
    """
    boot = start_permit.this_boot(host.files, host.paths)
    with contextlib.suppress(KeelError):
        guard(host, peers, invocation="", address_seconds=0.0)
        loads = encode_loaded(host, "")
        start_permit.issue(
            host.files, host.paths, boot=boot, now=host.clock.monotonic(), loads=loads
        )
