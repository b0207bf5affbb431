"""Judges this node's disk by the time that etcd needs to sync its log. Each sync takes a sample.

etcd's metric counts from etcd's start, so only the difference between two samples describes the
present. The verdict travels in the self record, so the status needs no request to learn it.
"""

from keel.errors import EtcdError
from keel.mesh.node import last_pass, store
from keel.ports import Host
from keel.ports.etcd import LogSyncs
from keel.types import LOCALHOST

LEAST_SYNCS = 5
VERDICT_SECONDS = 3600.0
"""An idle etcd writes nothing, and so cannot show that its disk has recovered."""
ASK_SECONDS = 2.0


def sample(host: Host) -> bool:
    """Update the verdict, and return whether it has changed."""
    verdict = host.paths.slow_disk
    was_slow = host.files.exists(verdict)
    recent = _recent_syncs(host)
    # A busy machine delays some syncs, and that alone could raise their mean.
    if recent and recent.slow * 2 > recent.total:
        last_pass.stamp(host, verdict)
    elif was_slow and (recent or last_pass.age(host, verdict) > VERDICT_SECONDS):
        host.files.remove(verdict)
    return host.files.exists(verdict) != was_slow


def _recent_syncs(host: Host) -> LogSyncs | None:
    """Return the syncs since the last verdict, or None if they are too few for a new one."""
    try:
        now = host.etcd_at(LOCALHOST).log_syncs(timeout_seconds=ASK_SECONDS)
    except EtcdError:  # This includes nodes that run no etcd.
        return None
    before = store.load_hint(host, LogSyncs, host.paths.log_syncs) or LogSyncs()
    recent = LogSyncs(total=now.total - before.total, slow=now.slow - before.slow)
    if not 0 <= recent.slow <= recent.total:  # etcd has restarted.
        recent = now
    if recent.total < LEAST_SYNCS:
        return None
    store.save_hint(host, host.paths.log_syncs, now)
    return recent
