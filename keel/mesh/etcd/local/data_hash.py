"""Finds the corrupt member by comparing hashes: etcd 3.5's alarm does not name it.

The alarm is an entry of the raft log, and no write is applied after it. So all healthy members that
have applied the alarm have the same hash. A member that has not applied it may merely lag behind,
and counts as silent.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from ipaddress import IPv6Address

from keel.errors import EtcdError
from keel.ports import Host
from keel.ports.etcd import DataHash, EtcdMember
from keel.ports.etcderrors import corrupt_members
from keel.types import LOCALHOST

HASH_SECONDS = 4.0  # enough to connect and to read 256 MiB


def find_differing(host: Host) -> frozenset[int]:
    """The IDs of the voters whose data differs from a majority's, by the local etcd's list."""
    try:
        listed = host.etcd_at(LOCALHOST).listed(timeout_seconds=HASH_SECONDS)
    except EtcdError:  # a learner, which has the leader's data
        return frozenset()
    return differing(fetch_hashes(host, listed))


def fetch_hashes(host: Host, members: Iterable[EtcdMember]) -> Mapping[int, DataHash | None]:
    """Each voter's hash by member ID; None for a voter that is silent."""
    return {
        member.id: _fetch_hash(host, member.address)
        for member in members
        if not member.learner and member.address is not None
    }


def _fetch_hash(host: Host, address: IPv6Address) -> DataHash | None:
    etcd = host.etcd_at(address)
    try:
        if not corrupt_members(etcd.status(timeout_seconds=HASH_SECONDS).errors):
            return None
        return etcd.data_hash(timeout_seconds=HASH_SECONDS)
    except EtcdError:
        return None


def differing(hashes: Mapping[int, DataHash | None]) -> frozenset[int]:
    """The voters that differ from a majority of all voters; none if there is no such majority."""
    for common, count in Counter(hashes.values()).items():
        if common is not None and count * 2 > len(hashes):
            return frozenset(voter for voter in hashes if hashes[voter] not in (None, common))
    return frozenset()


def agree(hashes: Mapping[int, DataHash | None]) -> bool:
    return None not in hashes.values() and len(set(hashes.values())) == 1
