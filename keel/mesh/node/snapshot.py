"""A snapshot of this node's state, as keel.mesh.node.store loads it. Pure."""

from datetime import datetime, timedelta
from ipaddress import IPv6Address, IPv6Network

from msgspec import Struct

from keel.mesh.membership import addressing, dsse, key_pairs, members
from keel.mesh.membership.members import Member, View
from keel.mesh.membership.records import Admission, Genesis, KeyRemoval, Removal, SelfRecord, Vote
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.trust_store import TrustStore
from keel.values.types import Capability, MeshId, SigningKey

DUTY_REMEMBERED = timedelta(days=30)
"""After this time, keel assumes that nobody wants a removed member's copies, alerts or services."""


class Identity(Struct, frozen=True, kw_only=True):
    signing: key_pairs.SigningPair
    wireguard: key_pairs.WgPair


class KeyRotation(Struct, frozen=True, kw_only=True):
    old: key_pairs.WgPair
    new: key_pairs.WgPair


class Node(Struct, frozen=True, kw_only=True):
    """A snapshot of this node's state."""

    identity: Identity
    roster: Roster
    view: View
    trust: TrustStore
    suspended: frozenset[SigningKey] = frozenset()  # The member of a pending removal.
    told_removed: bool = False  # See keel.mesh.node.removed.
    key_rotation: KeyRotation | None = None  # `identity` has the key that is in use.

    @property
    def key(self) -> SigningKey:
        return self.identity.signing.public

    @property
    def mesh(self) -> MeshId:
        return self.roster.mesh

    @property
    def prefix(self) -> IPv6Network:
        return addressing.prefix_of(self.mesh)

    @property
    def address(self) -> IPv6Address:
        return addressing.address_of(self.mesh, self.key)

    @property
    def me(self) -> Member | None:
        """This node as a member, or None after its removal."""
        return self.view.by_key(self.key)

    @property
    def wireguard_key_owner(self) -> Member | None:
        """The other member that owns the WireGuard key on this disk, if the key was copied."""
        key = self.identity.wireguard.public
        owner = next((member for member in self.view.members if member.wireguard == key), None)
        return owner if owner is not None and owner.key != self.key else None

    @property
    def uses_next_key(self) -> bool:
        return self.key_rotation is not None and self.identity.wireguard == self.key_rotation.new

    @property
    def published_count(self) -> int:
        """The disk counter in this node's newest self record."""
        return self.me.lived if self.me else 0

    @property
    def name(self) -> str:
        return self.name_of(self.key)

    def name_of(self, key: SigningKey) -> str:
        """Return the name to show for a member, even after its removal.

        A removed member's name gets digits of its key once a new member has that name. Otherwise a
        hint about the removed member would name the new member.
        """
        if member := self.view.by_key(key):
            return member.display
        name = members.name_of(self.roster, key)
        is_taken = key != self.key and any(name in other.names for other in self.view.members)
        return f"{name}~{key[:4]}" if is_taken else name

    @property
    def is_removed(self) -> bool:
        return self.told_removed or self.key in self.view.removed

    @property
    def blocked(self) -> frozenset[SigningKey]:
        return frozenset(block.key for block in self.trust.blocks) | self.suspended

    def was_capable(self, key: SigningKey) -> bool:
        """Whether any record has ever said that the node with this key can run etcd."""
        bodies = (self.roster.founding.genesis, *(e.body for e in self.roster.entries.values()))
        return any(
            body.ed25519 == key and body.capability is Capability.ETCD
            for body in bodies
            if isinstance(body, Genesis | Admission | SelfRecord)
        )

    def seal(self, kind: str, body: object) -> bytes:
        """Return an envelope that is signed by this node."""
        return dsse.encode(dsse.seal(kind, body, self.identity.signing))


def was_removed_after(node: Node, key: SigningKey, start: datetime) -> bool:
    bodies = (node.roster.entries[record].body for record in node.view.removed.get(key, ()))
    return any(
        body.time > start for body in bodies if isinstance(body, Removal | KeyRemoval | Vote)
    )
