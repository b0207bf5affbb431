"""The last sample of etcd's quota and of the free disk space, which the self record announces.

keel.mesh.monitoring.observing.space takes the samples.
"""

from keel.mesh.membership.announced import Facts
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.ports import Host
from keel.spec.model import DEFAULT_QUOTA_MB, MAX_QUOTA_MB, Spec
from keel.values.record_types import StateRecord


class Sample(StateRecord, frozen=True, kw_only=True):
    quota_mb: int | None = None
    invocation: str = ""  # the run of etcd.service that has this quota
    keeps_quota: bool = True  # etcd.service has a quota, or an earlier release took the sample
    low_disk: bool = False
    replay_mb: int = 0  # the size of the log, if a new member would have to replay all of it

    @property
    def announced_quota_mb(self) -> int | None:
        """The default quota needs no word, so that most members sign no record because of it."""
        return None if self.quota_mb == DEFAULT_QUOTA_MB else self.quota_mb

    def stated_quota_mb(self, spec: Spec) -> int | None:
        """A quota in etcd.service raises nothing. But the cluster may have depended on it before an
        upgrade, so the member asks for its running quota until the operator removes the setting.
        """
        stated = spec.etcd.stated("quota_mb")
        kept = min(self.quota_mb or 0, MAX_QUOTA_MB) if self.keeps_quota else 0
        return kept if kept > max(stated or 0, DEFAULT_QUOTA_MB) else stated


def load(host: Host, me: Member | None) -> Sample:
    """A boot deletes the file. The announced facts then stay, so that no warning comes and goes."""
    facts = me.facts if me else Facts()
    found = store.load_optional(host, Sample, host.paths.space_sample)
    keeps = facts.stated_quota_mb == facts.quota_mb
    return found or Sample(quota_mb=facts.quota_mb, keeps_quota=keeps, low_disk=facts.has_low_disk)
