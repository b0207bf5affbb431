"""The state of an open rotation at the signer's last pass, for status, alerts and metrics.

The file also keeps a rotation open until its last step, even if no old key is left.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.node import store
from keel.mesh.rotation.phases import Phase, RotationStatus
from keel.ports import Host


class RotationSummary(Struct, frozen=True, kw_only=True):
    """/run/keel/rotation-seen.json. `since` is the time of the signing record."""

    phase: Phase
    since: datetime
    waits_for: tuple[str, ...] = ()


def save(host: Host, status: RotationStatus, since: datetime) -> None:
    if status.phase is Phase.IDLE:
        host.files.remove(host.paths.rotation_seen)
        return
    names = tuple(sorted({waiting.waiting_for for waiting in status.waiting}))
    seen = RotationSummary(phase=status.phase, since=since, waits_for=names)
    if seen != load(host):
        store.save_hint(host, host.paths.rotation_seen, seen)


def load(host: Host) -> RotationSummary | None:
    return store.load_hint(host, RotationSummary, host.paths.rotation_seen)
