"""The hashes of real etcd identify a member whose data was changed on disk."""

from __future__ import annotations

from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd_errors import NAMELESS
from keel.mesh.etcd_ids import member_id
from netns.etcd.cluster import TOKEN, Network, address, until
from netns.etcd.test_membership import host

RIGHT, WRONG = b"the right value", b"a wrong value.."


def test_a_corrupt_member_is_found_and_the_alarm_stays_until_the_hashes_agree(
    cluster: Network,
) -> None:
    cluster.client("a").put(b"key", RIGHT)
    until(lambda: cluster.client("b").get(b"key") == RIGHT)
    b = cluster.members["b"]
    kept = b.scratch / "data/member/snap/db"
    until(lambda: RIGHT in kept.read_bytes())
    b.kill()
    kept.write_bytes(kept.read_bytes().replace(RIGHT, WRONG))
    b.start("abc")
    until(lambda: cluster.client("b").get(b"key") == WRONG)
    voters = {name: address(name) for name in "abc"}
    assert data_hash.find_disagreement(host(cluster), [voters["a"], voters["c"]]) is None
    assert voters["b"] in (data_hash.find_disagreement(host(cluster), voters.values()) or ())
    cluster.client("a").raise_corruption_alarm(NAMELESS)  # etcd 3.5 names no member in the alarm.
    found = member_list.read_list(host(cluster))
    assert isinstance(found, member_list.MemberList)
    assert found.corrupt == {NAMELESS}
    until(lambda: data_hash.find_differing(host(cluster)) == {member_id(address("b"), TOKEN)})
    assert member_list.disarm_gone(host(cluster), found) == ()
    b.kill()
    kept.write_bytes(kept.read_bytes().replace(WRONG, RIGHT))
    b.start("abc")
    until(lambda: data_hash.agree(data_hash.fetch_hashes(host(cluster), found.members)))
    assert member_list.disarm_gone(host(cluster), found) == (NAMELESS,)
    cluster.client("c").put(b"any", b"thing")
