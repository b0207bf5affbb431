"""The mesh's ID, its prefix and its members' addresses. All of them are hashes."""

import hashlib
from ipaddress import IPv6Address, IPv6Network

from keel.mesh.membership.dsse import Envelope
from keel.types import MeshId, SigningKey

_INVITES = b"\xff\xff"  # prefix:ffff::/80 is for the temporary addresses of open invites


def mesh_id_of(genesis: Envelope) -> MeshId:
    return MeshId(hashlib.sha256(genesis.payload).hexdigest()[:32])


def prefix_of(mesh: MeshId) -> IPv6Network:
    """The mesh's /64, a unique local one (RFC 4193)."""
    unique = hashlib.sha256(bytes.fromhex(mesh)).digest()[:5]
    return IPv6Network((b"\xfd" + unique + bytes(10), 64))


def address_of(mesh: MeshId, key: SigningKey) -> IPv6Address:
    """A member's overlay address, which is never in the range of invites."""
    prefix = prefix_of(mesh).network_address.packed[:8]
    hashed = hashlib.sha256(b"keel/1 address\x00" + bytes.fromhex(mesh + key)).digest()
    while hashed.startswith(_INVITES):
        hashed = hashlib.sha256(hashed).digest()
    return IPv6Address(prefix + hashed[:8])
