"""Whole repairs of a standby, by the timer's passes, and Patroni's attempts to copy."""

import os
import shutil

import pytest

from keel_postgresql.failover import cli as failover
from keel_postgresql.health import cluster as health, server
from keel_postgresql.host import DAY, HOUR, Done, Failure, Reply
from keel_postgresql.plugin import OK, WARNING
from keel_postgresql.repair import transfer
from tests.database.fakes.cluster import Cluster, Record

FROM_A = ["--pgdata=keel", "--dbname=host=fd00::a"]
UNTIL_COPY = 8
"""The passes after which a stuck standby is copied."""


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    primary, *standbys = cluster.nodes
    cluster.commit(primary, *standbys)
    return cluster


def kept_commits(node):
    return [path.read_text() for path in node.host.layout.old_data.glob("*/data/commits")]


def is_copying(node):
    return node.state == "creating replica"


def test_a_broken_standby_tries_the_archive_and_is_then_copied(cluster):
    primary, _, broken = cluster.nodes
    broken.host.configure_patroni(parameters={"archive_command": "pgbackrest-push"})
    wanted = broken.host.layout.path("/run/postgresql-repair/read-archive")
    broken.damage()
    broken.run_timer(UNTIL_COPY - 1)
    assert wanted.exists()
    assert not is_copying(broken)
    broken.run_timer()
    assert is_copying(broken)
    assert kept_commits(broken) == []
    assert not wanted.exists()
    broken.finish_copy()
    broken.run_timer()
    assert broken.commits == primary.commits == ["commit1"]


@pytest.mark.parametrize("fault", ["is off", "is behind"])
def test_data_that_no_other_standby_has_stays_until_a_standby_has_all_commits(cluster, fault):
    primary, other, broken = cluster.nodes
    cluster.commit(primary, broken)
    if fault == "is off":
        other.power_off()
    broken.damage()
    broken.run_timer(UNTIL_COPY + 5)
    assert is_copying(broken)
    assert kept_commits(broken) == ["commit1 commit2"]
    other.power_on()
    other.receive()
    broken.run_timer()
    assert kept_commits(broken) == []


def test_data_that_no_other_standby_has_is_not_given_up_for_room(cluster):
    _, other, broken = cluster.nodes
    other.power_off()
    broken.damage()
    with (broken.host.layout.data / "table").open("w") as table:
        table.truncate(2000 * 2**20)
    broken.set_free(5000)
    broken.run_timer(UNTIL_COPY + 5)
    assert not is_copying(broken)
    assert "no other standby streams" in broken.host.said[-1]
    other.power_on()
    broken.run_timer()
    assert is_copying(broken)


def test_data_that_cannot_be_put_aside_is_not_given_up(cluster):
    _, other, broken = cluster.nodes
    other.power_off()
    broken.damage()
    broken.host.programs["cp"] = lambda _: Done(status=1, errors="Too many links")
    broken.run_timer(UNTIL_COPY + 5)
    assert not is_copying(broken)
    assert not any(broken.host.layout.old_data.iterdir())


@pytest.mark.parametrize(("is_finished", "kept"), [(True, ["commit1"]), (False, [])])
def test_only_an_unfinished_copy_is_given_up_without_another_standby(cluster, is_finished, kept):
    _, other, broken = cluster.nodes
    other.power_off()
    broken.damage()
    (broken.host.layout.data / "backup_label").touch()
    if not is_finished:
        (broken.host.layout.data / "global/pg_control").unlink()
    broken.run_timer(UNTIL_COPY)
    assert is_copying(broken)
    assert kept_commits(broken) == kept


def test_a_standby_that_has_just_caught_up_is_not_replaced(cluster):
    standby = cluster.nodes[2]
    standby.is_connected = False
    standby.run_timer(UNTIL_COPY - 1)
    cluster.clock.on_sleep.append(lambda: setattr(standby, "is_connected", True))
    standby.run_timer()
    assert standby.streams


def test_a_copy_of_a_slow_candidate_does_not_confirm_that_candidate(cluster):
    primary, slow, broken = cluster.nodes
    cluster.commit(primary, broken)
    broken.damage()
    broken.run_timer(UNTIL_COPY)
    primary.power_off()
    cluster.clock.on_sleep.append(lambda: is_copying(broken) and broken.finish_copy())
    assert not cluster.elect(slow)
    assert is_copying(broken)


def test_a_host_with_old_data_is_no_witness(cluster):
    primary, other, repaired = cluster.nodes
    (repaired.host.layout.old_data / "earlier/data").mkdir(parents=True)
    primary.power_off()
    assert not cluster.elect(other)
    assert not cluster.elect(repaired)


@pytest.mark.parametrize("fault", ["a former primary is named", "the primary cannot be asked"])
def test_no_copy_begins_from_a_source_that_may_lack_commits(cluster, fault):
    primary, successor, empty = cluster.nodes
    if fault == "a former primary is named":
        assert cluster.elect(successor)
    else:
        primary.passwords["replicator"] = "changed"
    assert transfer.main(empty.host, FROM_A) == 1
    assert empty.host.calls == []


def pass_over_b(cluster):
    primary, confirming, forced = cluster.nodes
    cluster.commit(primary, confirming)
    confirming.write_files()
    for node in (primary, confirming):
        node.power_off()
    failover.main(forced.host, ["consent"])
    assert cluster.elect(forced)
    primary.lose_data()
    for node in (primary, confirming):
        node.power_on()
    primary.finish_copy()
    forced.run_timer()
    return confirming, forced


def test_the_commits_that_a_forced_promotion_has_left_behind_are_never_deleted(cluster):
    returned, primary = pass_over_b(cluster)
    with pytest.raises(Failure, match="not rewound"):
        failover.main(returned.host, ["may-rewind"])
    returned.run_timer(UNTIL_COPY)
    returned.finish_copy()
    cluster.clock.now += 400 * DAY
    for node in (primary, returned):
        node.run_timer()
    (kept,) = returned.host.layout.old_data.glob("*/passed-over/commits")
    assert (kept.read_text(), returned.commits) == ("commit1 commit2", ["commit1"])
    assert failover.main(returned.host, ["may-rewind"]) == 0
    returned.host.programs["check_disk"] = lambda _: Done(output="DISK OK")
    assert server.main(returned.host, ["disk"]) == WARNING
    assert returned.host.said[-1].startswith(f"{kept.parent} may have commits")
    shutil.rmtree(kept.parent)
    assert server.main(returned.host, ["disk"]) == OK


def test_the_check_does_not_offer_to_drop_those_commits(cluster):
    _, primary = pass_over_b(cluster)
    assert health.main(primary.host, ["standbys", *"abc"]) == WARNING
    assert "b does not stream, and may have commits" in primary.host.said[-1]
    assert "reinit" not in primary.host.said[-1]
    cluster.nodes[0].damage()
    health.main(primary.host, ["standbys", *"abc"])
    assert primary.host.said[-1].endswith("reinit --force keel a`")


def test_the_check_does_not_wait_for_a_host_that_was_passed_over(cluster):
    returned, primary = pass_over_b(cluster)
    returned.log.append(Record(2, "another promotion"))
    primary.power_off()
    health.main(returned.host, ["primary", *"abc"])
    assert "because c is away, and has continued without b. Hint" in returned.host.said[-1]


def test_those_commits_are_not_given_up_if_they_cannot_be_put_aside(cluster):
    returned, _ = pass_over_b(cluster)
    (returned.host.layout.data / "pg_tblspc/16384").touch()
    returned.run_timer(2 * UNTIL_COPY)
    assert not is_copying(returned)
    assert "may have commits that the primary lacks" in returned.host.said[-1]


def test_a_diverged_host_that_seems_to_stream_stays_passed_over(cluster, monkeypatch):
    returned, primary = pass_over_b(cluster)
    monkeypatch.setattr(type(returned), "streams", property(lambda node: not node.is_primary))
    for node in (primary, returned):
        node.run_timer()
    assert cluster.settings["keel_passed_over"] == {"b": True}


def test_a_host_that_was_passed_over_returns_by_following_the_new_timeline(cluster):
    returned, _ = pass_over_b(cluster)
    returned.log.pop()
    returned.receive()
    returned.run_timer()
    assert cluster.settings["keel_passed_over"] == {}


def test_a_host_that_was_passed_over_takes_no_part_in_an_election(cluster):
    returned, primary = pass_over_b(cluster)
    returned.log += [Record(2, "another promotion")] * 9
    assert not cluster.elect(returned)
    assert cluster.elect(primary)


@pytest.mark.parametrize("is_forced_host", [False, True])
def test_data_that_was_put_aside_before_a_forced_promotion_stays(cluster, is_forced_host):
    node = cluster.nodes[2 if is_forced_host else 1]
    (node.host.layout.old_data / "earlier/data").mkdir(parents=True)
    pass_over_b(cluster)
    node.run_timer()
    assert (node.host.layout.old_data / "earlier/passed-over").is_dir()


def test_a_primary_that_takes_the_lock_back_passes_over_its_successor(cluster):
    former, successor, _ = cluster.nodes
    former.hangs = True
    assert cluster.elect(successor)
    assert "keel_passed_over" not in cluster.settings
    cluster.leader, former.hangs = former, False
    with pytest.raises(Failure, match="not rewound"):
        failover.main(successor.host, ["may-rewind"])
    former.host.gateway = lambda _: Reply(status=200, body="{}")
    former.run_timer()
    assert cluster.settings["keel_promotion"]["name"] == "b", "etcd denies that a has the lock"
    former.host.gateway = cluster.transact
    former.run_timer()
    assert not cluster.elect(successor)


@pytest.mark.parametrize("passes", [0, 1], ids=["before the record", "after the record"])
def test_the_third_host_keeps_the_commits_that_a_woken_primary_lacks(cluster, passes):
    former, _, third = cluster.wake_former_primary()
    former.run_timer(passes)
    with pytest.raises(Failure, match="may have commits"):
        failover.main(third.host, ["may-rewind"])
    health.main(former.host, ["standbys", *"ac"])
    assert "c does not stream, and may have commits" in former.host.said[-1]
    third.run_timer(UNTIL_COPY)
    third.finish_copy()
    for node in (former, third, third):
        node.run_timer()
    (kept,) = third.host.layout.old_data.glob("*/passed-over/commits")
    assert (kept.read_text(), third.commits) == ("commit1 commit2", ["commit1"])
    assert cluster.settings["keel_passed_over"] == {"b": True}


def test_old_data_stays_although_a_standby_has_all_of_a_woken_primary_s_log(tmp_path):
    _, _, third, fourth, _ = Cluster(tmp_path, "abcde").wake_former_primary()
    (third.host.layout.old_data / "earlier/data").mkdir(parents=True)
    assert fourth.streams
    third.run_timer()
    assert (third.host.layout.old_data / "earlier/passed-over").is_dir()


def test_a_primary_that_wakes_after_a_forced_promotion_passes_over_the_others(cluster):
    lagging, former, confirming = cluster.nodes
    assert cluster.elect(former)
    former.hangs = True
    confirming.power_off()
    failover.main(lagging.host, ["consent"])
    assert cluster.elect(lagging)
    assert lagging.timeline == former.timeline
    cluster.leader, former.hangs = former, False
    cluster.follow()
    former.host.gateway = lambda _: Reply(status=0)
    former.run_timer()
    assert "b" in cluster.settings["keel_passed_over"], "b has not recorded its return"
    former.host.gateway = cluster.transact
    former.run_timer()
    with pytest.raises(Failure, match="may have commits"):
        failover.main(lagging.host, ["may-rewind"])


@pytest.mark.parametrize("holder", ["no host", "a candidate", "a host that hangs"])
def test_no_host_is_rewound_while_the_primary_is_unknown(cluster, holder):
    former, successor, third = cluster.wake_former_primary()
    successor.power_on()
    cluster.leader = {"no host": None, "a candidate": successor}.get(holder, former)
    former.hangs = True
    with pytest.raises(Failure, match="no primary with the lock responds"):
        failover.main(third.host, ["may-rewind"])


def test_a_rewind_waits_for_a_primary_that_is_silent_for_a_moment(cluster):
    former, successor, _ = cluster.nodes
    assert cluster.elect(successor)
    successor.hangs = True
    cluster.clock.on_sleep.append(lambda: setattr(successor, "hangs", False))
    assert failover.main(former.host, ["may-rewind"]) == 0


@pytest.mark.parametrize("event", ["failover", "switchover"])
@pytest.mark.parametrize("record", ["current", "of an earlier release"])
def test_an_ordinary_promotion_lets_the_other_hosts_be_rewound(cluster, event, record):
    former, successor, third = cluster.nodes
    former.run_timer()
    if event == "failover":
        cluster.commit(former)
        former.power_off()
    assert cluster.elect(successor)
    former.power_on()
    cluster.settings = cluster.settings if record == "current" else {"ttl": 42}
    for _ in ("before the primary's timer", "after it"):
        assert [failover.main(one.host, ["may-rewind"]) for one in (former, third)] == [0, 0]
        successor.run_timer()


def test_the_old_data_stays_if_the_reply_to_the_order_is_lost(cluster):
    _, other, broken = cluster.nodes
    other.power_off()
    broken.damage()
    api = broken.host.api

    def losing_replies(address, method, path, body):
        if path != "/reinitialize":
            return api(address, method, path, body)
        if not is_copying(broken):
            broken.lose_data()
        return Reply(status=0)

    broken.host.api = losing_replies
    broken.run_timer(UNTIL_COPY)
    assert kept_commits(broken) == ["commit1"]


@pytest.mark.parametrize(
    ("action", "seconds", "is_copied"),
    [
        ("restarting after failure", 25, True),
        ("restarting after failure", HOUR, False),
        ("running pg_rewind from a", 25, False),
    ],
)
def test_the_order_outlasts_a_slow_start_but_no_rewind(cluster, action, seconds, is_copied):
    broken = cluster.nodes[2]
    broken.damage()
    api, ordered = broken.host.api, []

    def busy(address, method, path, body):
        if path == "/reinitialize":
            ordered.append(broken.host.monotonic())
            if ordered[-1] - ordered[0] < seconds:
                return Reply(status=503, body=f"{action} already in progress")
        return api(address, method, path, body)

    broken.host.api = busy
    broken.run_timer(UNTIL_COPY)
    assert is_copying(broken) == is_copied
    assert ("The copy is postponed" in broken.host.said[-1]) != is_copied


def test_no_data_is_replaced_from_a_host_that_waits_for_its_promotion(cluster):
    primary, slow, ahead = cluster.nodes
    cluster.commit(primary, ahead)
    primary.power_off()
    cluster.leader, slow.source = slow, None
    cluster.follow()
    ahead.run_timer(2 * UNTIL_COPY)
    assert ahead.commits == ["commit1", "commit2"]


@pytest.mark.parametrize("fault", ["no primary", "a pause", "a wrong password"])
def test_no_repair_runs_without_a_healthy_primary(cluster, fault):
    primary, _, broken = cluster.nodes
    broken.damage()
    cluster.is_paused = fault == "a pause"
    if fault == "no primary":
        primary.power_off()
    if fault == "a wrong password":
        primary.passwords["replicator"] = "changed"
    broken.run_timer(2 * UNTIL_COPY)
    assert not is_copying(broken)


def test_a_standby_whose_replay_waits_for_a_query_is_not_replaced(cluster):
    primary, other, reporting = cluster.nodes
    cluster.commit(primary, other)
    reporting.is_connected = False
    reporting.startup += " waiting"
    reporting.run_timer(100)
    assert not is_copying(reporting)
    assert len(reporting.host.said) == 1
    reporting.startup = "waiting for 000000010000000000000001"
    reporting.run_timer(UNTIL_COPY)
    assert is_copying(reporting)


def test_a_missing_tablespace_is_named_and_costs_no_data(cluster):
    broken = cluster.nodes[2]
    cluster.tablespaces = ["/srv/fast disk"]
    broken.damage()
    broken.run_timer(3)
    assert "install -d -o postgres -g postgres -m 700 '/srv/fast disk'`" in broken.host.said[-1]
    broken.run_timer(2 * UNTIL_COPY)
    assert not is_copying(broken)


def test_five_copies_are_the_limit_for_a_week(cluster):
    broken = cluster.nodes[2]
    for _ in range(5):
        broken.damage()
        broken.run_timer(UNTIL_COPY)
        broken.finish_copy()
    for record in broken.host.layout.old_data.iterdir():
        os.utime(record, (0, cluster.clock.now))
    broken.run_timer()
    broken.damage()
    broken.run_timer(UNTIL_COPY)
    assert "already needed 5 copies" in broken.host.said[-1]
    broken.state = "running"
    cluster.clock.now += 8 * DAY
    broken.run_timer()
    assert not any(broken.host.layout.old_data.iterdir())


def attempts_within_an_hour(node, error):
    """Let Patroni repeat the copy, and return how often a transfer has begun."""
    node.host.programs["pg_basebackup"] = lambda _: Done(status=1, errors=error)
    end = node.host.time() + HOUR
    while node.host.time() < end:
        assert transfer.main(node.host, FROM_A) == 1
        node.host.sleep(2)
    return len(node.host.calls)


def test_a_copy_that_cannot_succeed_is_not_repeated_at_once(cluster):
    error = 'pg_basebackup: error: could not write to file "base/5/1": No space left on device'
    assert attempts_within_an_hour(cluster.nodes[2], error) == 1


def test_a_copy_is_repeated_soon_after_a_lost_connection(cluster):
    error = "pg_basebackup: error: could not read COPY data: server closed the connection"
    assert attempts_within_an_hour(cluster.nodes[2], error) > 100


@pytest.mark.parametrize("obstacle", ["room", "tablespace"])
def test_no_transfer_begins_until_an_obstacle_is_gone(cluster, obstacle):
    node = cluster.nodes[2]
    node.set_free(900 if obstacle == "room" else 2000)
    cluster.tablespaces = ["/srv/fast"] if obstacle == "tablespace" else []
    assert attempts_within_an_hour(node, "") == 0
    assert obstacle in node.host.said[-1]

    def cure():
        node.set_free(2000)
        node.host.layout.path("/srv/fast").mkdir(parents=True, exist_ok=True)

    cluster.clock.on_sleep.append(cure)
    node.host.programs["pg_basebackup"] = lambda _: Done()
    begun = cluster.clock.now
    assert [transfer.main(node.host, FROM_A) for _ in range(2)] == [1, 0]
    assert cluster.clock.now - begun < 60
