"""Derives the mesh's ID, its IPv6 prefix and the members' addresses.

Each of them is a hash. So no member assigns addresses, and no member can choose its own.
"""

import hashlib
from ipaddress import IPv6Address, IPv6Network

from keel.mesh.membership.dsse import Envelope
from keel.values.types import MeshId, SigningKey

_INVITES = b"\xff\xff"  # prefix:ffff::/80 is for the temporary addresses of open invites


def mesh_id_of(genesis: Envelope) -> MeshId:
    return MeshId(hashlib.sha256(genesis.payload).hexdigest()[:32])


def prefix_of(mesh: MeshId) -> IPv6Network:
    """Return the mesh's /64, which is a unique local prefix (RFC 4193)."""
    unique = hashlib.sha256(bytes.fromhex(mesh)).digest()[:5]
    return IPv6Network((b"\xfd" + unique + bytes(10), 64))


def address_of(mesh: MeshId, key: SigningKey) -> IPv6Address:
    """Return a member's overlay address. It is never in the range reserved for invites."""
    prefix = prefix_of(mesh).network_address.packed[:8]
    hashed = hashlib.sha256(b"keel/1 address\x00" + bytes.fromhex(mesh + key)).digest()
    while hashed.startswith(_INVITES):
        hashed = hashlib.sha256(hashed).digest()
    return IPv6Address(prefix + hashed[:8])
