"""The last sample of etcd's quota and of the free disk space, which the self record announces.

keel.mesh.monitoring.observing.space takes the samples.
"""

from keel.mesh.membership.announced import Facts
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.ports import Host
from keel.spec.model import DEFAULT_QUOTA_MB
from keel.values.record_types import StateRecord


class Sample(StateRecord, frozen=True, kw_only=True):
    quota_mb: int | None = None
    invocation: str = ""  # the run of etcd.service that has this quota
    low_disk: bool = False
    replay_mb: int = 0  # the size of the log, if a new member would have to replay all of it

    @property
    def announced_quota_mb(self) -> int | None:
        """The default quota needs no word, so that most members sign no record because of it."""
        return None if self.quota_mb == DEFAULT_QUOTA_MB else self.quota_mb


def load(host: Host, me: Member | None) -> Sample:
    """A boot deletes the file. The announced facts then stay, so that no warning comes and goes."""
    facts = me.facts if me else Facts()
    found = store.load_optional(host, Sample, host.paths.space_sample)
    return found or Sample(quota_mb=facts.quota_mb, low_disk=facts.has_low_disk)
