"""Changes of the member list and the promotion of learners, against Debian 13's etcd."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from datetime import timedelta
from ipaddress import IPv6Address
from types import SimpleNamespace
from typing import Any, cast

import pytest

from keel.mesh.etcd.backup import raft_log
from keel.mesh.etcd.cluster import learner_plan, member_list
from keel.mesh.etcd.cluster.learner_plan import ScaleView
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcd.local import start_guard
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcd_ids import member_id
from keel.mesh.etcdclient import GatewayClient
from keel.mesh.etcdmsg import ClusterRecord
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.learner_log import EtcdHealth, LearnerLog, PendingLearner
from keel.mesh.services.registry import Registry
from keel.ports import Host
from keel.results.errors import EtcdError
from keel.results.outcome import Waiting
from keel.system import snapshot_file
from keel.values.types import LOCALHOST, EtcdMemberId, SigningKey
from netns.etcd.cluster import ELECTIONS, NOW, TOKEN, Network, address, panics, until

KEY = SigningKey("dd" * 32)


class LossyClient:
    """A client that makes the change named by `lost`, and then reports a timeout."""

    def __init__(self, real: GatewayClient, lost: str) -> None:
        self.real = real
        self.lost = lost

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.real, name)
        if name != self.lost:
            return found

        def lose_response(*args: object, **kwargs: object) -> None:
            found(*args, **kwargs)
            raise EtcdError(GrpcCode.DEADLINE, "no answer")

        return lose_response


def host(network: Network, *, lost: str = "") -> Host:
    """Return the Host of member a, on which ::1 is the etcd of a."""

    def at(where: IPv6Address) -> LossyClient:
        name = "a" if where == LOCALHOST else next(n for n in "abcde" if address(n) == where)
        return LossyClient(network.client(name, of="a"), lost)

    return network.host(at)


Change = Callable[..., member_list.Members | Waiting]


def why_not(change: Change, of: Host, whom: int | IPv6Address) -> str:
    """Attempt a change. Return why the change is not done yet, or "" if it is done."""
    found = change(of, whom, (), "the change")
    return found.why if isinstance(found, Waiting) else ""


def add(network: Network, name: str) -> EtcdMemberId:
    """Create a new member and add it as a learner."""
    network.member(name)
    return add_again(network, name)


def seen(network: Network, names: str) -> ScaleView:
    """Return the signer's view: etcd's member list, and the health of each etcd that responds."""
    found = member_list.read_list(host(network))
    assert isinstance(found, member_list.MemberList)
    health = {}
    for name in names:
        try:
            output = network.client(name).status(timeout_seconds=3)
        except EtcdError:
            continue
        health[EtcdMemberId(output.member_id)] = EtcdHealth(
            member_id=EtcdMemberId(output.member_id),
            leader=EtcdMemberId(output.leader),
            commit=output.raft_index,
            applied=output.applied_index,
            learner=output.learner,
        )
    members = tuple(
        ClusterMember(
            id=EtcdMemberId(one.id),
            address=one.address or LOCALHOST,
            name=next(name for name in "abcde" if address(name) == one.address),
            key=KEY if one.learner else None,
            learner=one.learner,
            health=health.get(EtcdMemberId(one.id)),
            started=bool(one.client_urls),
        )
        for one in found.members
    )
    return ScaleView(
        members=members,
        line=(),
        log=LearnerLog(open=PendingLearner(address=address("d"), since=NOW, key=KEY)),
    )


def decided(network: Network) -> learner_plan.Change | None:
    return learner_plan.plan_change(seen(network, "abcd"), NOW)


def test_a_learner_is_promoted_once_it_passes_keels_checks(cluster: Network) -> None:
    learner = add(cluster, "d")
    assert isinstance(decided(cluster), Waiting)
    assert "not caught up" in why_not(member_list.promote, host(cluster), learner)
    assert why_not(member_list.add, host(cluster), address("e")) == learner_plan.ONE_AT_A_TIME
    cluster.members["d"].start("abcd", RecordState.EXISTING)
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    until(lambda: not why_not(member_list.promote, host(cluster), learner))
    until(lambda: not cluster.client("d").status().learner)
    cluster.client("d").put(b"by", b"d")
    assert cluster.client("a").get(b"by") == b"d"


def test_a_learner_refuses_a_services_keys_and_a_voter_takes_them(cluster: Network) -> None:
    add(cluster, "d")
    cluster.members["d"].start("abcd", RecordState.EXISTING)
    until(cluster.client("d").status)
    with pytest.raises(EtcdError, match="not supported for learner"):
        cluster.client("d").renew_lease(1, timeout_seconds=5)
    assert cluster.client("a").renew_lease(1, timeout_seconds=5) is None
    registry = Registry(host(cluster), SigningKey("0" * 64))
    for wanted in ({b"one": b"1", b"two": b"2"}, {b"two": b"3"}):
        registry.update(wanted, [address("d"), address("b")])
        assert [cluster.client("a").get(key) for key in (b"one", b"two")] == [
            wanted.get(key) for key in (b"one", b"two")
        ]


def test_a_learners_database_names_its_last_entry_in_the_log(cluster: Network) -> None:
    """A reset compares that entry with the ends of the voters' logs."""
    add(cluster, "d")
    learner = cluster.members["d"]
    learner.start("abcd", RecordState.EXISTING)
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    cluster.client("a").put(b"last", b"write")
    index = cluster.client("a").status().raft_index
    database, copy = learner.scratch / "data/member/snap/db", cluster.scratch / "copy"
    until(lambda: snapshot_file.applied_index(shutil.copyfile(database, copy)) >= index)
    learner.kill()
    (file,) = learner.scratch.glob("data/member/wal/*.wal")
    with file.open("rb") as last:
        log = raft_log.read((), last)
    assert log.member not in log.voters
    end = log.position_of(snapshot_file.applied_index(database))
    assert end.term > 0
    assert index <= end.index <= log.last.index


def test_a_dead_learner_is_not_promoted_by_keel_though_etcd_would(cluster: Network) -> None:
    learner = add(cluster, "d")
    cluster.members["d"].start("abcd", RecordState.EXISTING)
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    cluster.members["d"].kill()
    found = decided(cluster)
    assert isinstance(found, Waiting)
    assert found.why == "etcd on d does not respond"
    cluster.client("a").promote(learner)
    assert not any(one.learner for one in cluster.client("a").members())


def test_no_learner_is_added_while_a_voter_is_down(cluster: Network) -> None:
    cluster.member("d")
    until(lambda: not why_not(member_list.add, host(cluster), address("d")))
    mine = member_list.by_address(cluster.client("a").members(), address("d"))
    assert mine is not None
    until(lambda: not why_not(member_list.remove, host(cluster), mine.id))
    cluster.members["c"].kill()

    def refused() -> bool:
        found = member_list.add(host(cluster), address("d"), (), "the change")
        if isinstance(found, Waiting):
            return "every voter" in found.why
        added = member_list.by_address(found, address("d"))  # etcd has not missed c yet.
        assert added is not None
        why_not(member_list.remove, host(cluster), added.id)
        return False

    until(refused)
    cluster.members["c"].start("abc")
    until(lambda: not why_not(member_list.add, host(cluster), address("d")))


@pytest.mark.parametrize("lost", ["add_learner", "promote", "remove"])
def test_a_change_whose_response_is_lost_is_reported_as_done(cluster: Network, lost: str) -> None:
    cluster.member("d")
    lossy = host(cluster, lost=lost)
    until(lambda: not why_not(member_list.add, lossy, address("d")))
    mine = member_list.by_address(cluster.client("a").members(), address("d"))
    assert mine is not None
    if lost == "promote":
        cluster.members["d"].start("abcd", RecordState.EXISTING)
        until(lambda: not why_not(member_list.promote, lossy, mine.id))
    if lost == "remove":
        assert not why_not(member_list.remove, lossy, mine.id)
        assert len(cluster.client("a").members()) == 3


def test_a_learner_that_never_started_is_removed_and_the_next_node_is_added(
    cluster: Network,
) -> None:
    add(cluster, "d")
    late = NOW + timedelta(hours=1)
    found = learner_plan.plan_change(seen(cluster, "abc"), late)
    assert isinstance(found, learner_plan.RemoveLearner)
    gone = found.member.id
    until(lambda: not why_not(member_list.remove, host(cluster), gone))
    add(cluster, "e")


def test_a_voter_that_lost_its_data_rejoins_with_a_new_id(cluster: Network) -> None:
    cluster.client("a").put(b"early", b"kept")
    cluster.members["b"].kill()
    cluster.members["b"].wipe()
    old = member_id(address("b"), TOKEN)
    # If b was the leader, the other members must elect a new leader first.
    until(lambda: not why_not(member_list.remove, host(cluster), old))
    until(lambda: not why_not(member_list.add, host(cluster), address("b")))
    cluster.members["b"].start("abc", RecordState.EXISTING)
    mine = member_list.by_address(cluster.client("a").members(), address("b"))
    assert mine is not None
    assert mine.id != old
    until(lambda: not why_not(member_list.promote, host(cluster), mine.id))
    until(in_sync(cluster))


def test_a_learner_is_promoted_once_the_voter_without_data_is_removed(cluster: Network) -> None:
    """etcd removes a voter beside a learner, but adds no second learner."""
    cluster.client("a").put(b"early", b"kept")
    learner = add(cluster, "d")
    cluster.members["d"].start("abcd", RecordState.EXISTING)
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    cluster.members["b"].kill()
    cluster.members["b"].wipe()
    until(lambda: isinstance(member_list.read_list(host(cluster)), member_list.MemberList))
    assert isinstance(decided(cluster), Waiting)
    old = member_id(address("b"), TOKEN)
    until(lambda: not why_not(member_list.remove, host(cluster), old))
    until(
        lambda: why_not(member_list.add, host(cluster), address("b")) == learner_plan.ONE_AT_A_TIME
    )
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    until(lambda: not why_not(member_list.promote, host(cluster), learner))
    new_id = add_again(cluster, "b")
    cluster.members["b"].start("abcd", RecordState.EXISTING)
    until(lambda: not why_not(member_list.promote, host(cluster), new_id))
    until(in_sync(cluster))


def in_sync(network: Network) -> Callable[[], bool]:
    return lambda: network.client("b").get(b"early") == b"kept"


def test_a_learner_that_lost_its_data_is_detected_and_rejoins_with_a_new_id(
    cluster: Network,
) -> None:
    """etcd would panic with the empty directory, so keel queries the other members first."""
    cluster.client("a").put(b"early", b"kept")
    learner = add(cluster, "d")
    mine = cluster.members["d"]
    record = cast(
        ClusterRecord,
        SimpleNamespace(
            members=tuple(address(one) for one in "abcd"),
            cluster_id=cluster.client("a").status().cluster_id,
        ),
    )
    at = host(cluster).etcd_at
    assert not start_guard.served_before(at, record, address("d"))

    def start() -> None:
        mine.start("abcd", RecordState.EXISTING)

    def start_without_data() -> None:
        mine.kill()
        mine.wipe()
        assert start_guard.served_before(at, record, address("d"))
        start()

    start()
    for _ in ELECTIONS:
        until(lambda: start_guard.served_before(at, record, address("d")))
        until(
            lambda: (
                cluster.client("d").status().raft_index >= cluster.client("a").status().raft_index
            )
        )
        if panics(mine, cluster.client("a"), start_without_data):
            break
    else:
        raise AssertionError("etcd did not panic in any attempt")
    mine.wipe()
    until(lambda: not why_not(member_list.remove, host(cluster), learner))
    new_id = add_again(cluster, "d")
    assert new_id != learner
    assert not start_guard.served_before(at, record, address("d"))
    mine.start("abcd", RecordState.EXISTING)
    until(lambda: isinstance(decided(cluster), learner_plan.Promote))
    until(lambda: not why_not(member_list.promote, host(cluster), new_id))
    until(lambda: cluster.client("d").get(b"early") == b"kept")


def add_again(network: Network, name: str) -> EtcdMemberId:
    """Add a learner. etcd accepts it once every voter has been connected for five seconds."""
    until(lambda: not why_not(member_list.add, host(network), address(name)))
    found = member_list.by_address(network.client("a").members(), address(name))
    assert found is not None
    return EtcdMemberId(found.id)


def test_the_alarm_of_a_corrupt_member_is_disarmed_after_its_removal(
    cluster: Network,
) -> None:
    gone = member_id(address("b"), TOKEN)
    wish = {"action": "ACTIVATE", "memberID": str(gone), "alarm": "CORRUPT"}
    cluster.client("a")._post("maintenance/alarm", wish, 10)
    with pytest.raises(EtcdError) as caught:
        cluster.client("c").put(b"any", b"thing")
    assert "corrupt" in caught.value.message
    found = member_list.read_list(host(cluster))
    assert isinstance(found, member_list.MemberList)
    assert found.corrupt == {gone}
    assert member_list.disarm_gone(host(cluster), found) == ()  # b is still a member.
    cluster.members["b"].kill()
    until(lambda: not why_not(member_list.remove, host(cluster), gone))
    found = member_list.read_list(host(cluster))
    assert isinstance(found, member_list.MemberList)
    assert member_list.disarm_gone(host(cluster), found) == (gone,)
    cluster.client("c").put(b"any", b"thing")
    assert cluster.client("a").get(b"any") == b"thing"
    found = member_list.read_list(host(cluster))
    assert isinstance(found, member_list.MemberList)
    assert found.corrupt == frozenset()
