"""The last sample of etcd's quota and of the free disk space, which the self record announces.

keel.mesh.monitoring.observing.space takes the samples.
"""

from keel.mesh.membership import announced
from keel.mesh.membership.announced import LOW_DISK
from keel.mesh.membership.members import Member, words_of
from keel.mesh.node import store
from keel.ports import Host
from keel.spec.model import DEFAULT_QUOTA_MB
from keel.values.record_types import StateRecord


class Sample(StateRecord, frozen=True, kw_only=True):
    quota_mb: int | None = None
    invocation: str = ""  # the run of etcd.service that has this quota
    low_disk: bool = False
    replay_mb: int = 0  # the size of the log, if a new member would have to replay all of it


def load(host: Host, me: Member | None) -> Sample:
    """A boot deletes the file. The announced words then stay, so that no warning comes and goes."""
    return store.load_optional(host, Sample, host.paths.space_sample) or Sample(
        quota_mb=announced.QUOTA.value_in(words_of(me)),
        low_disk=me is not None and me.speaks(LOW_DISK),
    )


def words(sample: Sample) -> tuple[str, ...]:
    """The default quota needs no word, so that most members sign no record because of it."""
    is_default = sample.quota_mb in (None, DEFAULT_QUOTA_MB)
    quota = () if is_default else (f"{announced.QUOTA.prefix}{sample.quota_mb}",)
    return (*quota, f"{LOW_DISK}.v1") if sample.low_disk else quota
