"""Derives the members' IPv4 addresses in the range of `network.ipv4_range`. Pure.

The range is a /16, because the hashes would often collide in a smaller range.

Invariants:
* An address is a hash of the mesh's ID, the range and the member's name. So a new machine gets the
  address of the member that it replaces, and another range ends a collision.
* (A1) An address that the names of two members give belongs to neither of them, whatever they
  announce. So no member can take the address of another member.
* (A2) Two members use IPv4 with each other only if both have an address in the same range.
"""

import hashlib
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Network

from keel.mesh.membership.members import Member, View
from keel.values.types import MeshId, NodeName, SigningKey

_BLOCKS = 255  # The last /24 of the range is reserved.
_HOSTS = 254  # No address ends in .0 or .255, which some programs reject.


def address_of(mesh: MeshId, network: IPv4Network, name: NodeName) -> IPv4Address:
    hashed = hashlib.sha256(f"keel/1 ipv4\0{mesh}\0{network}\0{name}".encode()).digest()
    block, host = divmod(int.from_bytes(hashed) % (_BLOCKS * _HOSTS), _HOSTS)
    return network[block * 256 + host + 1]


def claims(mesh: MeshId, view: View, network: IPv4Network) -> Mapping[IPv4Address, list[Member]]:
    """Return the members whose names give each address, whether they use IPv4 or not (A1)."""
    found: dict[IPv4Address, list[Member]] = {}
    for member in view.members:
        for address in {address_of(mesh, network, name) for name in member.names}:
            found.setdefault(address, []).append(member)
    return found


def usable(
    mesh: MeshId, view: View, own: SigningKey, network: IPv4Network | None
) -> Mapping[SigningKey, IPv4Address]:
    """Return the addresses that the member `own` uses in its range, including its own (A2)."""
    if network is None:
        return {}
    claimed = claims(mesh, view, network)
    addresses = {
        member.key: address_of(mesh, network, member.name)
        for member in view.members
        if member.key == own or member.ipv4_range == network
    }
    unique = {key: address for key, address in addresses.items() if len(claimed[address]) == 1}
    return unique if own in unique else {}


def announced(mesh: MeshId, view: View, own: SigningKey) -> Mapping[SigningKey, IPv4Address]:
    """Like `usable`, for the range that the member `own` has announced."""
    member = view.by_key(own)
    return usable(mesh, view, own, member.ipv4_range if member else None)
