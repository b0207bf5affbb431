"""Finds the corrupt member by comparing hashes: etcd 3.5's alarm does not name it.

Nobody writes while the alarm stands, so healthy members have the same hash.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from keel.errors import EtcdError
from keel.ports import Host
from keel.ports.etcd import DataHash, EtcdMember

HASH_SECONDS = 4.0  # enough to connect and to read 256 MiB


def fetch_hashes(host: Host, members: Iterable[EtcdMember]) -> Mapping[int, DataHash | None]:
    """Each voter's hash by member ID; None for a voter that does not answer."""
    hashes: dict[int, DataHash | None] = {}
    for member in members:
        if member.learner or member.address is None:
            continue
        try:
            hashes[member.id] = host.etcd_at(member.address).data_hash(timeout_seconds=HASH_SECONDS)
        except EtcdError:
            hashes[member.id] = None
    return hashes


def differing(hashes: Mapping[int, DataHash | None]) -> frozenset[int]:
    """The voters that differ from a majority of all voters; none if there is no such majority."""
    for common, count in Counter(hashes.values()).items():
        if common is not None and count * 2 > len(hashes):
            return frozenset(voter for voter in hashes if hashes[voter] not in (None, common))
    return frozenset()


def agree(hashes: Mapping[int, DataHash | None]) -> bool:
    return None not in hashes.values() and len(set(hashes.values())) == 1
