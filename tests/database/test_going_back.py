"""Whichever disks go back, and whichever host boots first, no host discards a commit."""

import itertools

import pytest

from keel_postgresql.failover import cli, guard
from keel_postgresql.host import Done, Failure, Reply
from tests.database.fakes.cluster import Cluster
from tests.database.test_repair import UNTIL_COPY


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.nodes[0].run_timer()
    return cluster


def start(node):
    node.power_on()
    assert cli.main(node.host, ["prepare-start"]) == 0


def repair(node):
    """Return the commits that the host has put aside for the operator."""
    node.run_timer(UNTIL_COPY)
    node.finish_copy()
    for one in (node.cluster.leader, node, node):
        one.run_timer()
    (kept,) = node.host.layout.old_data.glob("*/passed-over/commits")
    return kept.read_text().split()


def is_rewound(node):
    try:
        return cli.main(node.host, ["may-rewind"]) == 0
    except Failure:
        return False


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=str)
@pytest.mark.parametrize("event", ["the primary's disk", "etcd", "both"])
def test_the_commits_survive_in_any_order_of_the_boots(cluster, event, order):
    first, second, third = cluster.nodes
    old_settings = cluster.settings
    if event == "the primary's disk":
        cluster.commit(first, second, third)
    else:
        if event == "etcd":
            first.power_off()
        assert cluster.elect(second)
        cluster.commit(second, first, third)
        cluster.settings, cluster.history = old_settings, []
    first.go_back(1)
    for node in (second, third):
        node.power_off()
    for index in order:
        start(cluster.nodes[index])
        for node in cluster.nodes:
            if node.is_on and cluster.leader is None:
                cluster.elect(node)
    assert (cluster.acknowledged, cluster.lost()) == (["commit1"], [])


@pytest.mark.parametrize("restored", [[0], [0, 2]], ids=["one disk", "two disks"])
def test_a_host_that_is_away_keeps_the_commits_that_restored_disks_lack(cluster, restored):
    primary, away, third = cluster.nodes
    cluster.commit(primary, *(cluster.nodes[index] for index in (1, *restored[1:])))
    away.power_off()
    for index in restored:
        cluster.nodes[index].go_back(1)
        start(cluster.nodes[index])
    assert cluster.elect(third)
    start(away)
    assert not is_rewound(away)
    assert repair(away) == ["commit1"]
    assert cluster.settings["keel_passed_over"] == {}


def test_the_guard_waits_a_little_for_a_host_that_boots_later(cluster):
    primary, late, third = cluster.nodes
    cluster.commit(primary, late)
    late.power_off()
    primary.go_back(1)
    start(primary)
    boot = cluster.clock.now + guard.DOUBT_SECONDS / 2
    cluster.clock.on_sleep.append(lambda: cluster.clock.now > boot and late.power_on())
    assert not cluster.elect(third)
    assert "the log of b is ahead" in third.host.said[-1]


@pytest.mark.parametrize(("passes", "waits"), [(0, True), (1, False)])
def test_a_failover_is_quick_again_once_a_booted_standby_has_caught_up(cluster, passes, waits):
    primary, booted, other = cluster.nodes
    start(booted)
    booted.run_timer(passes)
    primary.power_off()
    before = cluster.clock.now
    assert cluster.elect(other)
    assert (cluster.clock.now > before) == waits


def test_a_standby_that_has_not_caught_up_stays_in_doubt(cluster):
    primary, restored, other = cluster.nodes
    cluster.commit(primary, restored)
    restored.go_back(1)
    start(restored)
    restored.run_timer()
    primary.power_off()
    assert cluster.elect(other)
    start(primary)
    assert not is_rewound(primary)


@pytest.mark.parametrize("is_readable", [True, False])
def test_a_host_without_further_commits_is_rewound_if_its_log_shows_that(cluster, is_readable):
    primary, booted, other = cluster.nodes
    cluster.commit(primary, booted, other)
    start(booted)
    primary.power_off()
    assert cluster.elect(other)
    assert "a" in cluster.settings["keel_passed_over"]
    start(primary)
    if not is_readable:
        primary.host.programs["pg_waldump"] = lambda _: Done(status=1, errors="Input/output error")
    assert is_rewound(primary) == is_readable


def test_a_host_receives_no_log_of_another_timeline_with_its_own_number(cluster):
    first, successor, third = cluster.nodes
    old_settings = cluster.settings
    assert cluster.elect(successor)
    cluster.commit(successor, first, third)
    successor.power_off()
    cluster.settings, cluster.history = old_settings, []
    for node in (first, third):
        node.go_back(1)
        start(node)
    assert cluster.elect(first)
    assert first.timeline == successor.timeline
    start(successor)
    assert successor.host.layout.isolation.exists()
    assert repair(successor) == ["commit1"]
    assert successor.streams


def test_a_host_that_has_only_missed_the_promotion_streams_again(cluster):
    primary, booted, other = cluster.nodes
    start(booted)
    primary.power_off()
    assert cluster.elect(other)
    start(primary)
    primary.receive()
    primary.run_timer()
    assert cluster.settings["keel_passed_over"] == {}


def test_old_keys_under_a_running_primary_spare_a_host_that_does_not_stream(cluster):
    former, successor, third = cluster.nodes
    old_settings = cluster.settings
    cluster.commit(former)
    former.power_off()
    assert cluster.elect(successor)
    start(former)
    cluster.settings = old_settings
    assert [is_rewound(one) for one in (former, third)] == [False, False]
    successor.run_timer()
    assert [is_rewound(one) for one in (former, third)] == [False, True]


@pytest.mark.parametrize("has_settings", [True, False])
def test_patroni_starts_with_a_member_of_etcd_that_serves(cluster, has_settings):
    node = cluster.nodes[1]
    cluster.settings = cluster.settings if has_settings else {}
    start(node)
    assert node.host.said == ["b.keel:2379,dead.keel:2379"]


@pytest.mark.parametrize("reply", [Reply(status=503), Reply(status=200, body='{"kvs": [{')])
def test_patroni_waits_while_the_record_cannot_be_read(cluster, reply):
    node = cluster.nodes[1]
    node.host.gateway = lambda _: reply
    with pytest.raises(Failure, match="Patroni waits"):
        start(node)
