"""Compares the settings with which this node's etcd runs to those that the spec leads to.

A pass installs new settings, but never restarts etcd for them. So etcd's files do not show what is
in force. The start guard's record of the last start does.
"""

from enum import StrEnum

from msgspec import Struct

from keel.mesh.etcd.local import in_use, quota, service as local_etcd
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.observing import space
from keel.ports import UnitState
from keel.ports.etcd import EtcdStatus
from keel.spec.model import DEFAULT_ELECTION_MS, DEFAULT_QUOTA_MB, Switch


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
    running_mb = space.own_quota(state.host, state.node) if loaded and own else None
    election = loaded.election_ms if loaded else None
    stated = state.spec.etcd.stated("election_ms")
    election_source = _source(stated, options.election_ms, DEFAULT_ELECTION_MS)
    loopback = (Switch.ON if loaded.ipv4_loopback else Switch.OFF).value if loaded else None
    wanted_loopback = state.spec.etcd.ipv4_loopback
    loopback_source = Source.SPEC if wanted_loopback is Switch.ON else Source.DEFAULT
    return (
        Setting("etcd.quota_mb", running_mb, *_wanted_quota(state, own, unit)),
        Setting("etcd.election_ms", election, options.election_ms, election_source),
        Setting("etcd.ipv4_loopback", loopback, wanted_loopback.value, loopback_source),
    )


def _wanted_quota(state: State, own: EtcdStatus | None, unit: UnitState) -> tuple[int, Source]:
    of_unit = None if unit.stale else quota.in_assignments(unit.runs.environment)
    if of_unit is not None and of_unit != quota.installed(state.host):
        return of_unit, Source.UNIT
    wanted = quota.for_next_start(state, own)
    if wanted != quota.of_specs(state):
        return wanted, Source.DATA
    return wanted, _source(state.spec.etcd.stated("quota_mb"), wanted, DEFAULT_QUOTA_MB)


def _source(stated: int | None, wanted: int, default: int) -> Source:
    if stated is not None:
        return Source.SPEC
    return Source.DEFAULT if wanted == default else Source.MEMBERS
