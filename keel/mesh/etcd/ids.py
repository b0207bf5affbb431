"""Names and numbers of etcd that keel computes by itself: URLs, the token, member and cluster IDs.

etcd derives the IDs of a bootstrap from token and peer URLs alone (its member.go and cluster.go),
so keel knows them before etcd ever ran. A member that is added later gets an ID with a time in it:
that one is read from etcd's answer, and the cluster's ID is never computed again.
"""

import hashlib
from collections.abc import Iterable
from ipaddress import IPv6Address

from keel.types import EtcdClusterId, EtcdMemberId, FormationId, MeshId

PEER_PORT = 2380
CLIENT_PORT = 2379
METRICS_PORT = 2381


def peer_url(address: IPv6Address) -> str:
    """The member ID is a hash of this exact spelling."""
    return f"https://[{address.compressed}]:{PEER_PORT}"


def client_url(address: IPv6Address) -> str:
    return f"https://[{address.compressed}]:{CLIENT_PORT}"


def member_name(address: IPv6Address) -> str:
    """The member's name in etcd and in its certificates."""
    return f"keel-{address.packed.hex()}"


def cluster_token(mesh: MeshId, formation: FormationId) -> str:
    """Fixed for the cluster's life."""
    return f"keel-{mesh}-{formation}"


def member_id(address: IPv6Address, token: str) -> EtcdMemberId:
    return EtcdMemberId(_first_eight(peer_url(address).encode() + token.encode()))


def bootstrap_cluster_id(addresses: Iterable[IPv6Address], token: str) -> EtcdClusterId:
    """The order of the addresses does not matter."""
    members = sorted(member_id(address, token) for address in addresses)
    return EtcdClusterId(_first_eight(b"".join(id_.to_bytes(8, "big") for id_ in members)))


def id_text(number: int) -> str:
    """Hex without leading zeros, as etcdctl prints it."""
    return f"{number:x}"


def _first_eight(data: bytes) -> int:
    # SHA-1 is etcd's choice: no security depends on it.
    digest = hashlib.sha1(data, usedforsecurity=False).digest()
    return int.from_bytes(digest[:8], "big")
