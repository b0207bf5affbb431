"""Reads the settings with which an etcd runs, which may differ from those of its next start.

Every sync imports this module, so the module must not import the PKI.
"""

from ipaddress import IPv6Address

from keel.mesh.membership.members import quota_of
from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import EtcdError
from keel.spec.model import DEFAULT_ELECTION_MS, MAX_QUOTA_MB
from keel.values.record_types import StateRecord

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
    return store.load_optional(host, Loaded, host.paths.etcd_loaded)


def quota_mb(host: Host, address: IPv6Address) -> int | None:
    """Return the quota of the etcd at `address`. An etcd without a limit has the largest quota.

    If that etcd does not respond, return the quota that its member has announced. ::1 has no such
    member.
    """
    try:
        quota = host.etcd_at(address).quota(timeout_seconds=ASK_SECONDS)
    except EtcdError:
        node = store.load(host)
        member = node.view.by_address(address) if node else None
        return quota_of(member) if member else None
    return max(1, quota >> 20) if quota else MAX_QUOTA_MB
