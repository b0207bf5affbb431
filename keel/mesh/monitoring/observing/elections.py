"""Counts the recent elections of etcd's leader, which `keel mesh sync` notes for the log."""

from contextlib import suppress
from datetime import datetime, timedelta

from keel.errors import StateCorrupt
from keel.mesh.node import store
from keel.ports import Host
from keel.record_types import StateRecord


class _Election(StateRecord, frozen=True, kw_only=True):
    time: datetime


class _Noted(StateRecord, frozen=True, kw_only=True):
    """A part of alerts.json (keel.mesh.monitoring.alerting.alert_records)."""

    elections: tuple[_Election, ...] = ()


def in_last_hour(host: Host) -> int:
    """The first entry is the leader that this node found, and no election."""
    with suppress(StateCorrupt):  # The next tend repairs the file.
        noted = store.load_anyway(host, _Noted, host.paths.alerts) or _Noted()
        now = host.clock.now()
        return sum(abs(now - one.time) < timedelta(hours=1) for one in noted.elections[1:])
    return 0
