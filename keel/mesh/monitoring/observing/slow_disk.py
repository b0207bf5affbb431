"""Judges this node's disk by the time that etcd needs to sync its log.

`keel mesh sync` takes the samples. etcd's metric counts from etcd's start, so only the difference
between two samples describes the present. The verdict travels in the self record, so the status
needs no request to learn it.
"""

from keel.mesh.node import last_pass, store
from keel.ports import Host
from keel.ports.etcd import LogSyncs
from keel.results.errors import EtcdError
from keel.values.record_types import StateRecord
from keel.values.types import LOCALHOST

LEAST_SYNCS = 5
ASK_SECONDS = 2.0

# A verdict expires, because an etcd that has stopped writing cannot show that its disk has
# recovered. A first verdict expires before an alert is raised, because one busy boot can cause it.
FIRST_VERDICT_SECONDS = 150.0
REPEATED_VERDICT_SECONDS = 3600.0

STALLING_SAMPLES = 10  # The sync takes one sample a minute.


class Sample(StateRecord, frozen=True, kw_only=True):
    syncs: LogSyncs
    slow_in_a_row: int = 0  # the number of slow samples that end with this sample
    stalling_in_a_row: int = 0  # the same for samples in which more than 1 % of the syncs are slow
    at: float = 0.0  # by the monotonic clock

    @property
    def verdict_seconds(self) -> float:
        return REPEATED_VERDICT_SECONDS if self.slow_in_a_row > 1 else FIRST_VERDICT_SECONDS


def sample(host: Host) -> bool:
    """Update the verdict, and return whether it has changed."""
    verdict = host.paths.slow_disk
    was_slow = host.files.exists(verdict)
    last = store.load_optional(host, Sample, host.paths.log_syncs) or Sample(syncs=LogSyncs())
    if new := _next_sample(host, last):
        store.save_optional(host, host.paths.log_syncs, new)
    if new and new.slow_in_a_row:
        last_pass.stamp(host, verdict)
    elif was_slow and (new or last_pass.age(host, verdict) > last.verdict_seconds):
        host.files.remove(verdict)
    return host.files.exists(verdict) != was_slow


def stalls(host: Host) -> bool:
    """Whether some syncs keep being slow. That comes long before most syncs are slow."""
    last = store.load_optional(host, Sample, host.paths.log_syncs)
    if last is None or host.clock.monotonic() - last.at > REPEATED_VERDICT_SECONDS:
        return False
    return last.stalling_in_a_row >= STALLING_SAMPLES


def _next_sample(host: Host, last: Sample) -> Sample | None:
    """Judge the syncs since the last sample. Return None if they are too few for that."""
    try:
        now = host.etcd_at(LOCALHOST).log_syncs(timeout_seconds=ASK_SECONDS)
    except EtcdError:  # This includes nodes that run no etcd.
        return None
    recent = LogSyncs(total=now.total - last.syncs.total, slow=now.slow - last.syncs.slow)
    if not 0 <= recent.slow <= recent.total:  # etcd has restarted.
        recent = now
    if recent.total < LEAST_SYNCS:
        return None
    # A busy machine delays some syncs, and that alone could raise their mean.
    is_slow = recent.slow * 2 > recent.total
    is_stalling = recent.slow * 100 > recent.total
    return Sample(
        syncs=now,
        slow_in_a_row=last.slow_in_a_row + 1 if is_slow else 0,
        stalling_in_a_row=last.stalling_in_a_row + 1 if is_stalling else 0,
        at=host.clock.monotonic(),
    )
