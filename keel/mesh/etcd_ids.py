"""Computes etcd's URLs, member names, cluster token, member IDs and cluster ID.

etcd derives the IDs of a bootstrap only from the token and the peer URLs (see etcd's member.go and
cluster.go). So keel knows these IDs before etcd starts. The ID of a member that is added later also
depends on the time, so keel reads that ID from etcd's response. The cluster's ID never changes.
"""

import hashlib
from collections.abc import Iterable
from ipaddress import IPv6Address

from keel.ports.etcd import CLIENT_PORT as CLIENT_PORT, PEER_PORT as PEER_PORT
from keel.values.types import EtcdClusterId, EtcdMemberId, FormationId, MeshId

METRICS_PORT = 2381


def peer_url(address: IPv6Address) -> str:
    """The member's peer URL. The spelling must not change, because the member ID is its hash."""
    return f"https://[{address.compressed}]:{PEER_PORT}"


def client_url(address: IPv6Address) -> str:
    return f"https://[{address.compressed}]:{CLIENT_PORT}"


def member_name(address: IPv6Address) -> str:
    """The member's name in etcd and in its certificates."""
    return f"keel-{address.packed.hex()}"


def cluster_token(mesh: MeshId, formation: FormationId) -> str:
    """The token of a cluster, which never changes."""
    return f"keel-{mesh}-{formation}"


def member_id(address: IPv6Address, token: str) -> EtcdMemberId:
    return EtcdMemberId(_first_eight(peer_url(address).encode() + token.encode()))


def bootstrap_cluster_id(addresses: Iterable[IPv6Address], token: str) -> EtcdClusterId:
    """The ID of the cluster that these members bootstrap. Their order does not matter."""
    members = sorted(member_id(address, token) for address in addresses)
    return EtcdClusterId(_first_eight(b"".join(id_.to_bytes(8, "big") for id_ in members)))


def id_text(number: int) -> str:
    """Format an ID as etcdctl does: hexadecimal, without leading zeros."""
    return f"{number:x}"


def _first_eight(data: bytes) -> int:
    # etcd uses SHA-1 for its IDs. No security depends on this hash.
    digest = hashlib.sha1(data, usedforsecurity=False).digest()
    return int.from_bytes(digest[:8], "big")
