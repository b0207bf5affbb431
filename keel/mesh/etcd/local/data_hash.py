"""Compares hashes of the voters' data, because etcd 3.5's alarm may not name the corrupt member.

The corruption alarm is an entry of the raft log, and etcd applies no write after that entry. So all
healthy members that have applied the alarm have the same hash. A member that has not applied the
alarm may only be lagging. Such a member is treated like a member that does not respond.

Why the alarm names no member: https://github.com/etcd-io/etcd/issues/14849
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from ipaddress import IPv6Address
from itertools import combinations

from keel.mesh.etcd_errors import corrupt_members
from keel.mesh.membership.majority import is_majority
from keel.ports import Host
from keel.ports.etcd import DataHash, EtcdMember
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST

HASH_SECONDS = 4.0  # enough to connect and to read 256 MiB
PATIENT_SECONDS = 12.0  # The member that asks for a recovery waits only 90 s.


def find_differing(host: Host) -> frozenset[int]:
    """Return the IDs of the voters whose data differs from the data of a majority."""
    try:
        listed = host.etcd_at(LOCALHOST).listed(timeout_seconds=HASH_SECONDS)
    except EtcdError:  # a learner does not serve the member list
        return frozenset()
    return differing(fetch_hashes(host, listed))


def fetch_hashes(host: Host, members: Iterable[EtcdMember]) -> Mapping[int, DataHash | None]:
    """Return each voter's hash by member ID, or None if the voter reports no alarm or no hash."""
    return {
        member.id: _fetch_hash(host, member.address)
        for member in members
        if not member.learner and member.address is not None
    }


def _fetch_hash(host: Host, address: IPv6Address) -> DataHash | None:
    etcd = host.etcd_at(address)
    try:
        if not corrupt_members(etcd.status(timeout_seconds=HASH_SECONDS)):
            return None
        return etcd.data_hash(timeout_seconds=HASH_SECONDS)
    except EtcdError:
        return None


def find_disagreement(
    host: Host, voters: Iterable[IPv6Address]
) -> tuple[IPv6Address, IPv6Address] | None:
    """Return two voters whose data differs, if there are any.

    This check needs no alarm. Writes may continue, so the hashes are taken at a revision that all
    voters have. A voter is ignored if its compaction revision differs, or if two requests fail: a
    large database may always take too long, and that must not block a recovery.
    """
    newest = _hashes_at(host, voters, 0)
    common = min((revision for revision, _, _ in newest.values()), default=0)
    ahead = [address for address, (revision, _, _) in newest.items() if revision > common]
    hashes = newest | _hashes_at(host, ahead, common)
    for first, second in combinations(hashes, 2):
        same_revisions = hashes[first][:2] == hashes[second][:2]
        if same_revisions and hashes[first] != hashes[second]:
            return first, second
    return None


def _hashes_at(
    host: Host, voters: Iterable[IPv6Address], revision: int
) -> dict[IPv6Address, DataHash]:
    hashes = {}
    for address in voters:
        etcd = host.etcd_at(address)
        for seconds in (HASH_SECONDS, PATIENT_SECONDS):
            with suppress(EtcdError):
                hashes[address] = etcd.data_hash(revision=revision, timeout_seconds=seconds)
                break
    return hashes


def differing(hashes: Mapping[int, DataHash | None]) -> frozenset[int]:
    """Return the voters that differ from a majority of all voters. Without a majority, none do."""
    for common, count in Counter(hashes.values()).items():
        if common is not None and is_majority(count, of=len(hashes)):
            return frozenset(voter for voter in hashes if hashes[voter] not in (None, common))
    return frozenset()


def agree(hashes: Mapping[int, DataHash | None]) -> bool:
    """Whether every voter has reported a hash, and all hashes are equal."""
    return None not in hashes.values() and len(set(hashes.values())) == 1
