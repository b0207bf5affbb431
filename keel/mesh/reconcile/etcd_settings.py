"""Compares the settings with which this node's etcd runs to those that the spec leads to.

A pass installs new settings, but never restarts etcd for them. So etcd's files do not show what is
in force. The start guard's record of the last start does.
"""

from enum import StrEnum

from msgspec import Struct

from keel.mesh.etcd.local import in_use, quota, service as local_etcd
from keel.mesh.etcd.local.in_use import Loaded
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.observing import space
from keel.mesh.node import space_sample, unit_quota
from keel.ports import UnitState
from keel.ports.etcd import EtcdStatus
from keel.spec.model import DEFAULT_ELECTION_MS, DEFAULT_QUOTA_MB, Switch

QUOTA, ELECTION, LOOPBACK = NAMES = ("etcd.quota_mb", "etcd.election_ms", "etcd.ipv4_loopback")


class Source(StrEnum):
    """Where a wanted value comes from. The values appear in JSON."""

    SPEC = "spec"
    DEFAULT = "default"
    MEMBERS = "members"
    DATA = "data"
    UNIT = "unit"


class Setting(Struct, frozen=True):
    name: str
    in_force: int | str | None  # None if etcd is not running, or has not reported the value.
    wanted: int | str
    source: Source

    @property
    def is_outdated(self) -> bool:
        return self.in_force not in (None, self.wanted)


def compare(state: State, own: EtcdStatus | None, unit: UnitState) -> tuple[Setting, ...]:
    """Return the settings of the spec's section `etcd`."""
    loaded = in_use.loaded_settings(state.host) if unit.active == "active" else None
    options = local_etcd.wanted_options(state)
    running_mb = _running_quota(state, own, loaded) if loaded else None
    election = loaded.election_ms if loaded else None
    stated = state.spec.etcd.stated("election_ms")
    election_source = _source(stated, options.election_ms, DEFAULT_ELECTION_MS)
    loopback = (Switch.ON if loaded.ipv4_loopback else Switch.OFF).value if loaded else None
    wanted_loopback = state.spec.etcd.ipv4_loopback
    loopback_source = Source.SPEC if wanted_loopback is Switch.ON else Source.DEFAULT
    return (
        Setting(QUOTA, running_mb, *_wanted_quota(state, own, unit, running_mb)),
        Setting(ELECTION, election, options.election_ms, election_source),
        Setting(LOOPBACK, loopback, wanted_loopback.value, loopback_source),
    )


def _running_quota(state: State, own: EtcdStatus | None, loaded: Loaded) -> int | None:
    """An etcd that hangs is not asked again, but a sync may have asked it before."""
    if own is not None:
        return space.own_quota(state.host, state.node)
    sample = space_sample.load(state.host, state.node.me)
    return sample.quota_mb if sample.invocation == loaded.invocation else None


def _wanted_quota(
    state: State, own: EtcdStatus | None, unit: UnitState, running: int | None
) -> tuple[int, Source]:
    if overriding := unit_quota.of_operator(state.host):
        return overriding, Source.UNIT
    wanted = quota.for_next_start(state, own)
    if running and running != wanted and not local_etcd.needs_restart(state, own, unit):
        return running, Source.UNIT  # systemd does not show the content of an EnvironmentFile=.
    if wanted != quota.of_specs(state):
        return wanted, Source.DATA
    return wanted, _source(state.spec.etcd.stated("quota_mb"), wanted, DEFAULT_QUOTA_MB)


def _source(stated: int | None, wanted: int, default: int) -> Source:
    if stated is not None:
        return Source.SPEC
    return Source.DEFAULT if wanted == default else Source.MEMBERS
