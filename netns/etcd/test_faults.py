"""What real etcd does after the faults that tests/simulation imitates."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from datetime import timedelta

from keel.mesh.etcdpki import encode_credential
from keel.ports.local_etcd import DataProgress
from keel.system import etcd_progress
from keel.system.files import DurableFiles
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
    data = member.scratch / "data/member"

    def progress() -> DataProgress | None:
        logs = sorted(data.glob("wal/*.wal"))
        return etcd_progress.read(DurableFiles(), status.member_id, logs, data / "snap/db")

    until(lambda: (found := progress()) and found.applied >= status.raft_index)
    voters = sorted(cluster.client(name).status().member_id for name in "abc")
    member.kill()
    found = progress()
    assert found is not None
    assert (
        status.raft_index <= found.applied <= found.end <= cluster.client("b").status().raft_index
    )
    assert sorted(found.voters) == voters


def test_a_certificate_from_the_future_stops_only_new_connections(cluster: Network) -> None:
    b = cluster.members["b"]
    issuer = pki.intermediate(cluster.root, address=b.address, now=NOW)
    early = pki.member(issuer, address=b.address, now=NOW + timedelta(days=2))
    (b.scratch / "member.pem").write_bytes(encode_credential(early).reveal())
    cluster.client("b").put(b"key", b"value")
    b.kill()
    b.start("abc")
    until(lambda: b"is not yet valid" in cluster.members["a"].log.read_bytes())
