"""Reads the settings with which an etcd runs, which may differ from those of its next start.

Every sync imports this module, so the module must not import the PKI.
"""

import contextlib
from ipaddress import IPv6Address

from keel.errors import EtcdError
from keel.mesh.node import store
from keel.ports import Host
from keel.record_types import StateRecord
from keel.spec.model import DEFAULT_ELECTION_MS

ASK_SECONDS = 3.0  # Short, because an etcd that hangs delays a start by this time.


class Loaded(StateRecord, frozen=True, kw_only=True):
    """/run/keel/etcd-loaded.json: the settings that a run of etcd.service loaded."""

    settings: str  # A hash of all settings.
    invocation: str
    election_ms: int = DEFAULT_ELECTION_MS
    ipv4_loopback: bool = False
    at: float | None = None  # By the monotonic clock.


def loaded_settings(host: Host) -> Loaded | None:
    """Return the record of the last start that the start guard allowed in this boot."""
    return store.load_hint(host, Loaded, host.paths.etcd_loaded)


def quota_mb(host: Host, address: IPv6Address) -> int | None:
    """Return the quota of the etcd at `address`, or None if that etcd reports none."""
    with contextlib.suppress(EtcdError):
        if quota := host.etcd_at(address).quota(timeout_seconds=ASK_SECONDS):
            return max(1, quota >> 20)
    return None
