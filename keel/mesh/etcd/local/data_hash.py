"""Compares the voters' data by hashes. etcd 3.5's alarm does not name the corrupt member.

The alarm is an entry of the raft log, and no write is applied after it. So all healthy members that
have applied the alarm have the same hash. A member that has not applied it may merely lag behind,
and counts as silent.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from ipaddress import IPv6Address
from itertools import combinations

from keel.errors import EtcdError
from keel.mesh.etcd.errors import corrupt_members
from keel.ports import Host
from keel.ports.etcd import DataHash, EtcdMember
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


def find_disagreement(
    host: Host, voters: Iterable[IPv6Address]
) -> tuple[IPv6Address, IPv6Address] | None:
    """Two voters whose data differs. This needs no alarm: writes may continue, so the hashes are of
    a revision that all have. A voter that is silent, or is compacting just now, proves nothing."""
    newest = _hashes_at(host, voters, 0)
    common = min((revision for revision, _, _ in newest.values()), default=0)
    ahead = [address for address, (revision, _, _) in newest.items() if revision > common]
    hashes = newest | _hashes_at(host, ahead, common)
    for one, other in combinations(hashes, 2):
        if hashes[one][:2] == hashes[other][:2] and hashes[one] != hashes[other]:
            return one, other
    return None


def _hashes_at(
    host: Host, voters: Iterable[IPv6Address], revision: int
) -> dict[IPv6Address, DataHash]:
    hashes = {}
    for address in voters:
        with suppress(EtcdError):
            etcd = host.etcd_at(address)
            hashes[address] = etcd.data_hash(revision=revision, timeout_seconds=HASH_SECONDS)
    return hashes


def differing(hashes: Mapping[int, DataHash | None]) -> frozenset[int]:
    """The voters that differ from a majority of all voters; none if there is no such majority."""
    for common, count in Counter(hashes.values()).items():
        if common is not None and count * 2 > len(hashes):
            return frozenset(voter for voter in hashes if hashes[voter] not in (None, common))
    return frozenset()


def agree(hashes: Mapping[int, DataHash | None]) -> bool:
    return None not in hashes.values() and len(set(hashes.values())) == 1
