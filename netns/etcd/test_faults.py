"""What real etcd does after the faults that tests/simulation imitates."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from datetime import timedelta

import pytest

from keel.mesh.etcd.local import fork_check
from keel.mesh.etcdpki import encode_credential
from keel.ports.local_etcd import DataIdentity, DataProgress
from keel.system import etcd_progress
from keel.system.files import DurableFiles
from keel.values.record_types import replace
from netns.etcd.cluster import ELECTIONS, NOW, Member, Network, panics, until
from tests.etcdpki import make as pki


def back_up(cluster: Network, member: Member) -> Callable[[], None]:
    """Return a function that kills the member's etcd, and brings back its present data."""
    data, backup = member.scratch / "data", member.scratch / "backup"
    member.kill()
    shutil.copytree(data, backup)
    member.start("abc")
    until(lambda: cluster.client(member.name).status().leader)

    def restore() -> None:
        member.kill()
        member.wipe()
        shutil.copytree(backup, data)

    return restore


def switch_off(cluster: Network, member: Member) -> DataProgress:
    """Kill the member once its database has every write, and return what its data shows."""
    client, data = cluster.client(member.name), member.scratch / "data/member"
    client.count_keys()
    status = client.status()
    ids = DataIdentity(cluster_id=status.cluster_id, member_id=status.member_id, is_unused=False)

    def progress() -> DataProgress:
        logs = sorted(data.glob("wal/*.wal"))
        found = etcd_progress.read(DurableFiles(), ids, logs, data / "snap/db")
        assert found is not None
        return found

    until(lambda: progress().applied >= status.raft_index)
    member.kill()
    return progress()


def follower_of(cluster: Network) -> Member:
    statuses = {name: cluster.client(name).status() for name in "abc"}
    return next(cluster.members[name] for name, s in statuses.items() if s.member_id != s.leader)


def test_a_restored_voter_panics_under_the_leader_that_knows_its_longer_log(
    cluster: Network,
) -> None:
    member = follower_of(cluster)
    other = cluster.client(min(set("abc") - {member.name}))
    restore = back_up(cluster, member)
    for _ in ELECTIONS:
        cluster.client(member.name).put(b"key", b"acknowledged")
        restore()
        if panics(member, other, lambda: member.start("abc")):
            break
    assert b"Was the raft log corrupted" in member.log.read_bytes()


def test_a_restored_voter_helps_to_elect_a_leader_that_lacks_a_write(cluster: Network) -> None:
    a, b, c = cluster.members.values()
    restore = back_up(cluster, c)
    b.kill()
    cluster.client("a").put(b"key", b"acknowledged")
    a.kill()
    restore()
    b.start("abc")
    c.start("abc")
    until(lambda: cluster.client("b").status().leader)
    assert cluster.client("b").get(b"key") is None


def test_the_data_shows_how_far_the_log_and_the_database_go(cluster: Network) -> None:
    member, client = cluster.members["a"], cluster.client("a")
    for number in range(20):
        client.put(b"key", b"%d" % number)
    status = client.status()
    voters = sorted(cluster.client(name).status().member_id for name in "abc")
    last = client.read_key(b"key", timeout_seconds=20).found
    found = switch_off(cluster, member)
    assert (
        status.raft_index <= found.applied <= found.end <= cluster.client("b").status().raft_index
    )
    assert sorted(found.voters) == voters
    assert found.term == status.raft_term
    assert found.last_put == last


def count_lacking(cluster: Network, data: DataProgress) -> int:
    until(lambda: all(cluster.client(name).count_keys().revision for name in "bc"))
    return fork_check.count_lacking(data, [cluster.client(name) for name in "bc"])


def test_a_member_that_was_only_switched_off_has_not_forked(cluster: Network) -> None:
    client = cluster.client("b")
    client.put(b"key", b"first")
    client.put(b"deleted", b"last")
    client.write_keys((), [b"deleted"])
    data = switch_off(cluster, cluster.members["a"])
    assert data.last_put is not None
    assert data.last_put.key == b"deleted"
    assert count_lacking(cluster, data) == 0
    client.put(b"deleted", b"again")
    assert count_lacking(cluster, data) == 0
    client.compact(client.count_keys().revision)
    assert count_lacking(cluster, data) == 0


@pytest.mark.parametrize("later", [[], [b"other"] * 9, [b"key"] * 9])
def test_voters_that_went_back_lack_the_last_write(cluster: Network, later: list[bytes]) -> None:
    restores = [back_up(cluster, cluster.members[name]) for name in "bc"]
    until(lambda: cluster.client("a").count_keys())
    cluster.client("a").put(b"key", b"lost")
    data = switch_off(cluster, cluster.members["a"])
    for restore in restores:
        restore()
    for name in "bc":
        cluster.members[name].start("abc")
    until(lambda: cluster.client("b").count_keys())
    for key in later:
        cluster.client("b").put(key, b"later")
    assert count_lacking(cluster, replace(data, term=0)) == 2
    assert count_lacking(cluster, replace(data, term=99, revision=0, last_put=None)) == 2


def test_a_certificate_from_the_future_stops_only_new_connections(cluster: Network) -> None:
    b = cluster.members["b"]
    issuer = pki.intermediate(cluster.root, address=b.address, now=NOW)
    early = pki.member(issuer, address=b.address, now=NOW + timedelta(days=2))
    (b.scratch / "member.pem").write_bytes(encode_credential(early).reveal())
    cluster.client("b").put(b"key", b"value")
    b.kill()
    b.start("abc")
    until(lambda: b"is not yet valid" in cluster.members["a"].log.read_bytes())
