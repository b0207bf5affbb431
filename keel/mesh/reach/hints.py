"""Reads and writes /var/lib/keel/mesh/reach.json: where the other members might be reachable.

The file survives a reboot, because a node needs an endpoint before it can ask any member. keel can
do without the file, so a damaged file counts as empty.
"""

from collections.abc import Mapping

from keel.mesh.node import store
from keel.mesh.reach.tolerance import LastPath
from keel.ports import Host
from keel.record_types import StateRecord
from keel.types import Endpoint


class MemberHints(StateRecord, frozen=True, kw_only=True):
    """What this node knows about one member, besides the member's self record.

    `manual` comes from `keel mesh sync --at`. `heard_at` is the source of the member's last direct
    packet. `seen` has the source that other members report, by the key of the reporting member.
    `host_names` are the member's own endpoints of the form HOST-NAME:PORT.
    """

    manual: Endpoint | None = None
    heard_at: Endpoint | None = None
    seen: Mapping[str, Endpoint] = {}
    host_names: tuple[str, ...] = ()
    last_path: LastPath | None = None


class Hints(StateRecord, frozen=True, kw_only=True):
    members: Mapping[str, MemberHints] = {}  # by signing key

    def of(self, key: str) -> MemberHints:
        return self.members.get(key) or MemberHints()


def load(host: Host) -> Hints:
    return store.load_hint(host, Hints, host.paths.reach_hints) or Hints()


def save(host: Host, hints: Hints) -> None:
    """Write the hints if they have changed. The caller holds the lock."""
    if hints != load(host):
        store.save_hint(host, host.paths.reach_hints, hints)
