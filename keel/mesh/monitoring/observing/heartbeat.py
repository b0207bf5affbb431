"""Tells an outside service that this node is well, so that the service can report silence.

The tend judges the status, but cannot reach the service. keel-mesh-alert.service sends the request.

Invariants:
* Each regular request follows a recent, complete status whose verdict was not critical. So the
  heartbeat also stops if the timers stop, or if the status cannot be collected.
* A failed request is not a critical problem, because that would prevent the next request.
* One failed request raises no alert while the heartbeat is stopped, because no retry can follow it.
  At the start of an outage, a request often fails just before the verdict becomes critical.
"""

from urllib.parse import urlsplit

from keel.mesh.node import last_pass, store
from keel.ports import Host
from keel.results.errors import AlertFailed
from keel.spec.model import Spec

SETTING = "monitor.heartbeat"
RECENT_SECONDS = 300.0  # the period of the etcd timer


def note_verdict(host: Host, spec: Spec, *, is_well: bool) -> None:
    if spec.monitor.heartbeat and is_well:
        last_pass.stamp(host, host.paths.heartbeat_due)
    else:
        host.files.remove(host.paths.heartbeat_due)


def is_due(host: Host) -> bool:
    return last_pass.age(host, host.paths.heartbeat_due) < RECENT_SECONDS


def label(url: str) -> str:
    """Return a name for people. The rest of the URL is a secret."""
    return f"{SETTING} at {urlsplit(url).hostname}"


def note_result(host: Host, error: AlertFailed | None) -> None:
    host.files.remove(host.paths.heartbeat_due)
    if error is None:
        forget_failure(host)
    else:
        store.save_optional(host, host.paths.heartbeat_failed, error.problem.encode())


def forget_failure(host: Host) -> None:
    host.files.remove(host.paths.heartbeat_failed)


def last_error(host: Host, spec: Spec) -> str | None:
    problem = host.files.read(host.paths.heartbeat_failed) if spec.monitor.heartbeat else None
    return problem.decode(errors="replace") if problem else None
