"""While no disk is lost, no acknowledged commit is lost, whichever host Patroni elects."""

import random

import pytest

from keel_postgresql.failover import cli, guard
from keel_postgresql.host import Reply
from tests.database.fakes.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.nodes[0].run_timer()
    return cluster


def test_a_slow_standby_waits_for_the_host_that_has_confirmed_the_commits(cluster):
    primary, quick, slow = cluster.nodes
    for _ in range(20):
        cluster.commit(primary, quick)
    quick.power_off()
    primary.power_off()
    assert not cluster.elect(slow)
    assert "needs the final position of 2 of the 3 hosts" in slow.host.said[-1]
    quick.power_on()
    assert not cluster.elect(slow)
    assert "the log of b is ahead" in slow.host.said[-1]
    assert cluster.elect(quick)
    assert len(cluster.acknowledged) == 20
    assert cluster.lost() == []


def test_a_failover_during_a_bulk_write_needs_no_wait(cluster):
    primary, first, _ = cluster.nodes
    cluster.commit(primary, first)
    for _ in range(100):
        cluster.commit(primary)
    primary.power_off()
    before = cluster.clock.now
    assert cluster.elect(first)
    assert cluster.clock.now == before


@pytest.mark.parametrize(("seconds", "is_promoted"), [(200, True), (1000, False)])
def test_the_guard_waits_for_its_own_replay(cluster, seconds, is_promoted):
    primary, first, second = cluster.nodes
    cluster.commit(primary, first, second)
    primary.power_off()
    first.unreplayed, end = 1, cluster.clock.now + seconds
    cluster.clock.on_sleep.append(lambda: setattr(first, "unreplayed", cluster.clock.now < end))
    assert cluster.elect(first) == is_promoted


def test_a_restarted_standby_does_not_count_while_it_replays(cluster):
    primary, restarted, slow = cluster.nodes
    cluster.commit(primary, restarted)
    primary.power_off()
    restarted.unreplayed = 1
    assert not cluster.elect(slow)


def test_a_standby_does_not_count_while_it_can_confirm_for_a_former_primary(cluster):
    primary, loyal, candidate = cluster.nodes
    primary.hangs = True
    # Its Patroni is registered, but has not yet noticed the new lock.
    cluster.follow = lambda: None
    assert not cluster.elect(candidate)
    loyal.source = candidate
    assert cluster.elect(candidate)


def test_a_former_primary_yields_to_the_commits_of_its_successor(cluster):
    former, successor, survivor = cluster.nodes
    for _ in range(5):
        cluster.commit(former)
    former.power_off()
    assert cluster.elect(successor)
    cluster.commit(successor, survivor)
    successor.power_off()
    survivor.power_off()
    former.power_on()
    assert not cluster.elect(former)
    survivor.power_on()
    assert not cluster.elect(former)
    assert cluster.elect(survivor)
    assert cluster.lost() == []


def test_no_timeline_is_begun_twice(cluster):
    former, successor, third = cluster.nodes
    former.power_off()
    assert cluster.elect(successor)
    successor.power_off()
    former.power_on()
    assert not cluster.elect(third)
    assert "b may have commits of timeline 2" in third.host.said[-1]


def test_a_recorded_promotion_that_has_not_happened_blocks_nobody(cluster):
    former, recorded, third = cluster.nodes
    former.power_off()
    cluster.settings["keel_promotion"] = {"name": recorded.name, "timeline": 2}
    assert cluster.elect(third)


def test_a_promotion_that_cannot_be_recorded_does_not_happen(cluster):
    cluster.nodes[0].power_off()
    cluster.takes_settings = False
    assert not cluster.elect(cluster.nodes[1])


def test_a_host_without_the_lock_records_nothing(cluster):
    assert not guard.allows_promotion(cluster.nodes[1].host)
    assert cluster.settings["keel_promotion"] == {"name": "a", "timeline": 1}


def test_the_last_primary_needs_another_host_to_restart(cluster):
    primary, *standbys = cluster.nodes
    for node in standbys:
        node.power_off()
    assert not cluster.elect(primary)
    standbys[0].power_on()
    assert cluster.elect(primary)


def test_the_last_primary_yields_if_its_disk_has_gone_back_in_time(cluster):
    primary, standby, other = cluster.nodes
    cluster.commit(primary, standby)
    other.power_off()
    primary.log.pop()
    assert not cluster.elect(primary)


def test_five_hosts_need_four_positions(tmp_path):
    cluster = Cluster(tmp_path, "abcde")
    primary, confirming, candidate, *_ = cluster.nodes
    primary.run_timer()
    # The last run of the playbook has left out the candidate.
    (candidate.host.layout.library / "hosts").write_text("a\nb\nc\n")
    cluster.commit(primary, confirming)
    primary.power_off()
    confirming.power_off()
    assert not cluster.elect(candidate)


def test_the_operator_s_consent_allows_one_promotion(cluster):
    first, second, survivor = cluster.nodes
    first.power_off()
    second.power_off()
    assert cli.main(survivor.host, ["consent"]) == 0
    assert cluster.elect(survivor)
    cluster.settings["keel_promotion"] = {"name": "a", "timeline": 3}
    assert not cluster.elect(survivor)


def test_an_unused_consent_ends_when_the_host_streams(cluster):
    primary, other, standby = cluster.nodes
    cli.main(standby.host, ["consent"])
    standby.run_timer()
    primary.power_off()
    other.power_off()
    assert not cluster.elect(standby)


def test_the_timer_ends_an_election_that_patroni_leaves_open(cluster):
    primary, ahead, behind = cluster.nodes
    cluster.commit(primary, ahead)
    primary.power_off()
    cluster.follow()
    behind.run_timer()
    assert "This host waits, because the log of b is ahead" in behind.host.said[-1]
    cluster.is_paused = True
    ahead.run_timer()
    assert cluster.leader is None
    cluster.is_paused = False
    ahead.run_timer()
    assert cluster.promotions == ["b"]


def test_the_timer_promotes_no_host_alone_that_an_old_record_names(cluster):
    former, successor, third = cluster.nodes
    old_settings = dict(cluster.settings)
    former.power_off()
    assert cluster.elect(successor)
    cluster.commit(successor, third)
    successor.power_off()
    third.power_off()
    cluster.settings = old_settings
    former.power_on()
    former.run_timer(5)
    assert cluster.leader is None


def test_a_consent_outlasts_another_host_s_wait_for_its_promotion(cluster):
    primary, waiting, chosen = cluster.nodes
    primary.power_off()
    cluster.leader, waiting.source = waiting, None
    cluster.follow()
    cli.main(chosen.host, ["consent"])
    chosen.run_timer()
    waiting.power_off()
    assert cluster.elect(chosen)


def test_the_timer_deposes_no_host_that_has_just_won(cluster):
    primary, winner, other = cluster.nodes
    primary.power_off()
    cluster.follow()
    cluster.clock.on_sleep.append(lambda: cluster.leader or cluster.elect(winner))
    other.run_timer()
    assert cluster.promotions == ["b"]


def test_the_timer_deposes_no_host_that_wins_after_its_survey(cluster):
    primary, winner, other = cluster.nodes
    primary.power_off()
    cluster.follow()
    other.host.gateway = lambda request: cluster.elect(winner) and cluster.transact(request)
    other.run_timer()
    assert cluster.promotions == ["b"]


@pytest.mark.parametrize("reply", [Reply(status=0), Reply(status=200, body="{}")])
def test_no_promotion_happens_while_the_former_primary_could_take_the_lock(cluster, reply):
    cluster.nodes[0].power_off()
    cluster.nodes[1].host.gateway = lambda _: reply
    assert not cluster.elect(cluster.nodes[1])


@pytest.mark.parametrize(
    ("away", "state", "promotions"), [(1, "running", ["b"]), (1, "unknown", []), (2, "running", [])]
)
def test_a_full_primary_stays_if_the_guard_would_refuse(tmp_path, away, state, promotions):
    cluster = Cluster(tmp_path, "abcde")
    primary = cluster.nodes[0]
    for node in cluster.nodes[-away:]:
        node.power_off()
    primary.set_free(0)
    primary.state = state
    primary.run_timer()
    assert cluster.promotions == promotions
    assert cluster.leader.is_primary


def test_a_full_primary_does_not_count_on_a_host_with_old_data(cluster):
    primary, _, repaired = cluster.nodes
    (repaired.host.layout.old_data / "earlier/data").mkdir(parents=True)
    primary.set_free(0)
    primary.state = "unknown"
    primary.run_timer()
    assert cluster.leader is primary


def test_the_history_loses_the_row_of_a_promotion_that_has_not_happened(cluster):
    cluster.history = [[1, 128, "no recovery target specified"]]
    assert cluster.elect(cluster.nodes[1])
    assert [row[:2] for row in cluster.history] == [[1, 256]]


def test_a_full_primary_hands_over_once(cluster):
    primary, behind, ahead = cluster.nodes
    cluster.commit(primary, ahead)
    primary.set_free(0)
    primary.state = "unknown"
    primary.run_timer()
    assert "Handing over to c" in primary.host.said[0]
    for node in (primary, behind, ahead) * 5:
        node.run_timer()
    assert cluster.promotions == ["c"]
    assert cluster.lost() == []


def test_a_full_primary_hands_over_while_its_server_restarts(cluster):
    primary = cluster.nodes[0]
    primary.set_free(0)
    primary.state, primary.is_primary = "starting", False
    primary.run_timer()
    assert cluster.promotions == ["b"]


def test_a_full_standby_deposes_no_primary(cluster):
    cluster.nodes[1].set_free(0)
    cluster.nodes[1].run_timer()
    assert cluster.promotions == []


def test_a_full_primary_passes_over_a_full_standby(cluster):
    primary, full, _ = cluster.nodes
    primary.set_free(0)
    full.set_free(40)
    primary.run_timer()
    assert cluster.promotions == ["c"]


def test_the_roles_stay_if_all_disks_are_full(cluster):
    for node in cluster.nodes:
        node.set_free(0)
    for node in cluster.nodes * 5:
        node.run_timer()
    assert cluster.promotions == []
    assert cluster.nodes[0].host.said == [
        "This primary's disk is full, but no standby that responds has room."
        " Hint: make room on this host."
    ]
    assert not cluster.elect(cluster.nodes[1])
    assert cluster.elect(cluster.nodes[0])


def test_a_workload_that_fills_every_primary_cannot_make_the_roles_circle(cluster):
    for _ in range(20):
        for node in cluster.nodes:
            node.set_free(0 if node.is_primary else 1000)
            node.receive()
        cluster.leader.run_timer()
    assert 1 <= len(cluster.promotions) <= len(cluster.nodes)


def test_a_disk_that_is_full_for_a_moment_moves_nothing(cluster):
    primary = cluster.nodes[0]
    primary.set_free(0)
    cluster.clock.on_sleep.append(lambda: primary.set_free(1000))
    primary.run_timer()
    assert cluster.promotions == []


def rewind(node, primary):
    common = [one for one, other in zip(node.log, primary.log, strict=False) if one == other]
    # pg_rewind ends with the primary's log, up to its present timeline.
    node.log, node.unreplayed = node.log if common == node.log else list(primary.log), 0


def draw_event(cluster, chance):
    node = chance.choice(cluster.nodes)
    primaries = [one for one in cluster.nodes if one.is_primary]
    event = chance.choice(["commit"] * 4 + ["elect"] * 4 + ["off", "on", "on", "hang", "rewind"])
    if event == "commit" and primaries:
        cluster.commit(chance.choice(primaries), *(one for one in [node] if not one.is_primary))
    elif event == "elect" and node.is_on and not node.hangs and cluster.leader is None:
        if cluster.elect(node):
            assert cluster.lost() == []
    elif event == "off":
        node.power_off()
    elif event == "on" and not node.is_on:
        node.power_on()
    elif event == "hang" and node.is_on and cluster.leader is node:
        node.hangs, cluster.leader = True, None
    elif event == "rewind" and node.source and node.source.is_primary:
        rewind(node, node.source)


@pytest.mark.parametrize("names", ["abc", "abcd"])
def test_random_faults_and_elections_lose_no_commit(tmp_path, names):
    promotions = 0
    for seed in range(25):
        cluster, chance = Cluster(tmp_path / str(seed), names), random.Random(seed)
        # A refusal would otherwise ask the hosts for half a minute.
        cluster.clock.on_sleep.append(
            lambda clock=cluster.clock: setattr(clock, "now", clock.now + 60)
        )
        for _ in range(150):
            draw_event(cluster, chance)
        # Once all hosts are back, one of them can be promoted.
        for node in cluster.nodes:
            node.power_off()
        for node in cluster.nodes:
            node.power_on()
        assert any(cluster.elect(node) for node in cluster.nodes), seed
        assert cluster.lost() == [], seed
        begun = {one for node in cluster.nodes for one in node.log if "promotion" in one.label}
        assert len({one.timeline for one in begun}) == len(begun), seed
        promotions += len(cluster.promotions)
    assert promotions > 50
