"""The address book, /var/lib/keel/mesh/reach.json: where the other members might be reachable.

The file survives a reboot, because a node needs an endpoint before it can ask any member. keel can
do without the file, so a damaged file counts as empty.
"""

from collections.abc import Mapping

from keel.mesh.node import store
from keel.mesh.reach.tolerance import LastPath
from keel.ports import Host
from keel.values.record_types import StateRecord
from keel.values.types import Endpoint


class MemberAddresses(StateRecord, frozen=True, kw_only=True):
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


class AddressBook(StateRecord, frozen=True, kw_only=True):
    members: Mapping[str, MemberAddresses] = {}  # by signing key

    def of(self, key: str) -> MemberAddresses:
        return self.members.get(key) or MemberAddresses()


def load(host: Host) -> AddressBook:
    return store.load_optional(host, AddressBook, host.paths.reach_hints) or AddressBook()


def save(host: Host, book: AddressBook) -> None:
    """Write the address book if it has changed. The caller holds the lock."""
    if book != load(host):
        store.save_optional(host, host.paths.reach_hints, book)
