"""The primary resumes from a snapshot with its memory. No standby gives up the lost commits."""

import pytest

from keel_postgresql.failover import cli, hold, record
from keel_postgresql.health import cluster as health
from keel_postgresql.host import Failure, SqlError
from keel_postgresql.plugin import CRITICAL, OK
from tests.database.fakes.cluster import Cluster, Record
from tests.database.test_going_back import is_rewound, start
from tests.database.test_repair import UNTIL_COPY, is_copying

BUSY = SqlError("FATAL:  number of requested standby connections exceeds max_wal_senders")


@pytest.fixture
def cluster(tmp_path):
    """Both standbys have two commits, and have compared them with the primary's."""
    cluster = Cluster(tmp_path)
    primary, *standbys = cluster.nodes
    cluster.commit(primary, *standbys)
    cluster.commit(primary, *standbys)
    for node in cluster.nodes:
        node.run_timer()
    return cluster


@pytest.fixture
def forked(cluster):
    """The primary has lost the second commit, and both standbys are held."""
    primary, *standbys = cluster.nodes
    primary.resume(2)
    for node in standbys:
        node.reconnect()
    return cluster


def is_held(node):
    return hold.read(node.host) is not None


def check(node):
    return health.main(node.host, ["standbys", "a", "b", "c"]), node.host.said[-1]


@pytest.mark.parametrize("new_commits", [0, 1, 5])
def test_no_standby_confirms_a_commit_or_is_replaced(cluster, new_commits):
    primary, *standbys = cluster.nodes
    primary.resume(2)
    for _ in range(new_commits):
        cluster.commit(primary)
    for node in standbys:
        node.reconnect()
    cluster.commit(primary, *standbys)
    assert cluster.acknowledged == ["commit1", "commit2"]
    for node in standbys:
        node.run_timer(3 * UNTIL_COPY)
        assert node.commits == ["commit1", "commit2"]
        assert len([line for line in node.host.said if "choose a history" in line]) == 1


def test_every_host_reports_the_hold_as_critical_and_offers_no_copy(forked):
    for node in forked.nodes:
        status, line = check(node)
        assert status == CRITICAL
        assert "Held standbys: b, c. b has the last commit on its disk" in line
        assert "reinit" not in line


def test_the_hold_is_reported_without_a_primary_and_without_a_server(forked):
    primary, standby, _ = forked.nodes
    primary.power_off()
    standby.damage()
    assert "Held standbys: b, c" in check(standby)[1]


def test_the_check_names_the_standby_with_the_most_commits(cluster):
    primary, behind, ahead = cluster.nodes
    cluster.commit(primary, ahead)
    primary.resume(1)
    for node in (behind, ahead):
        node.reconnect()
    assert "c has the last commit" in check(primary)[1]


def test_a_standby_waits_for_a_primary_that_is_away_with_the_lock(cluster):
    primary, standby, _ = cluster.nodes
    primary.resume(2)
    primary.state, back = "stopped", cluster.clock.now + 30
    cluster.clock.on_sleep.append(
        lambda: cluster.clock.now > back and setattr(primary, "state", "running")
    )
    standby.reconnect()
    assert is_held(standby)


@pytest.mark.parametrize("records", [2, 3])
def test_a_standby_that_was_off_compares_before_its_server_starts(cluster, records):
    primary, standby, _ = cluster.nodes
    standby.damage()
    standby.power_off()
    primary.resume(records)
    start(standby)
    assert is_held(standby) == (records == 2)
    assert standby.host.said[-1:] == ["b.keel:2379,dead.keel:2379"]


@pytest.mark.parametrize("records", [2, 3])
def test_a_standby_that_has_missed_a_failover_compares_before_its_server_starts(cluster, records):
    primary, standby, successor = cluster.nodes
    standby.damage()
    standby.power_off()
    for node in (primary, successor):
        node.resume(records)
    cluster.commit(primary, successor)
    assert cluster.elect(successor)
    primary.power_off()
    standby.is_on = True  # Its settings still name the former primary.
    assert cli.main(standby.host, ["prepare-start"]) == 0
    assert is_held(standby) == (records == 2)


def test_the_wait_for_the_primary_ends_with_its_lock(cluster):
    primary, standby, _ = cluster.nodes
    primary.state, expiry = "stopped", cluster.clock.now + 30
    cluster.clock.on_sleep.append(lambda: cluster.clock.now >= expiry and primary.power_off())
    assert cli.main(standby.host, ["compare"]) == 0
    assert (cluster.clock.now, is_held(standby)) == (expiry, False)


def test_a_new_primary_is_not_asked_before_the_standby_connects(cluster):
    primary, successor, third = cluster.nodes
    primary.power_off()
    assert cluster.elect(successor)
    successor.errors[""] = BUSY
    assert cli.main(third.host, ["compare"]) == 0


def test_the_timer_ends_a_stream_that_began_without_an_answer(cluster):
    primary, standby, _ = cluster.nodes
    primary.resume(2)
    primary.errors["pg_snapshot_xmax"] = BUSY
    standby.reconnect()
    assert standby.streams
    primary.errors.clear()
    standby.run_timer()
    assert not hold.receivers(standby.host)
    cluster.commit(primary, standby)
    assert cluster.acknowledged == ["commit1", "commit2"]
    assert "b has the last commit only in its running server" in check(primary)[1]
    primary.power_off()
    record.consent(standby.host).touch()
    assert not cluster.elect(standby)


@pytest.mark.parametrize(
    ("index", "word", "line"),
    [
        (0, "pg_snapshot_xmax", "The repair waits"),
        (0, "pg_xact_commit_timestamp", "The repair waits"),
        (1, "pg_last_committed_xact", "does not show its last commit"),
    ],
)
def test_an_error_of_either_server_permits_no_copy(cluster, index, word, line):
    primary, standby, _ = cluster.nodes
    primary.resume(2)
    cluster.nodes[index].errors[word] = BUSY
    standby.run_timer(3 * UNTIL_COPY)
    assert not is_copying(standby)
    assert line in standby.host.said[-1]


def test_a_standby_that_does_not_start_is_judged_by_its_log(cluster):
    primary, standby, other = cluster.nodes
    standby.damage()
    for node in (primary, other):
        node.resume(2)
    standby.run_timer(3 * UNTIL_COPY)
    assert (is_held(standby), is_copying(standby)) == (True, False)


def test_without_the_setting_a_standby_works_and_is_repaired_as_before(cluster):
    primary, standby, _ = cluster.nodes
    for node in cluster.nodes:
        node.keeps_times = False
    standby.run_timer()
    assert (standby.host.said, check(primary)[0]) == ([], OK)
    standby.is_connected = False
    standby.run_timer(UNTIL_COPY)
    assert is_copying(standby)


@pytest.mark.parametrize(("records", "is_lost"), [(3, False), (2, True)])
def test_a_primary_without_the_setting_lacks_only_what_it_has_not_committed(
    cluster, records, is_lost
):
    primary, standby, _ = cluster.nodes
    primary.keeps_times = False
    primary.resume(records)
    standby.run_timer()
    assert is_held(standby) == is_lost


def test_a_hold_ends_only_if_the_primary_shows_the_commit(forked):
    primary, standby, _ = forked.nodes
    forked.commit(primary)
    primary.keeps_times = False
    standby.run_timer()
    assert is_held(standby)


def test_a_former_primary_with_unacknowledged_commits_is_not_held(cluster):
    former, successor, third = cluster.nodes
    cluster.commit(former)
    assert cluster.elect(successor)
    cluster.commit(successor, third)
    former.run_timer()
    assert is_rewound(former)


def test_a_restored_disk_that_is_not_promoted_causes_no_hold(cluster):
    restored, standby, _ = cluster.nodes
    restored.go_back(2)
    start(restored)
    cluster.leader = restored
    cluster.follow()
    standby.reconnect()
    standby.run_timer()
    assert not is_held(standby)


def test_a_restored_log_that_seems_longer_replaces_no_standby(cluster):
    """A crash recovery has added records, so the guard promotes the restored host."""
    restored, *standbys = cluster.nodes
    restored.go_back(2)
    restored.log += [Record(1, "checkpoint")] * 2
    start(restored)
    assert cluster.elect(restored)
    for node in standbys:
        node.run_timer(3 * UNTIL_COPY)
        assert (is_held(node), node.commits) == (True, ["commit1", "commit2"])


def test_a_running_host_is_held_if_its_timeline_s_number_was_used_again(cluster):
    first, cut_off, third = cluster.nodes
    old_settings = cluster.settings
    assert cluster.elect(cut_off)
    cluster.commit(cut_off, first, third)
    cut_off.is_on = False
    cluster.settings, cluster.history = old_settings, []
    for node in (first, third):
        node.go_back(3)
        start(node)
    assert cluster.elect(first)
    cut_off.is_on = True
    cluster.follow()
    cut_off.run_timer(3 * UNTIL_COPY)
    assert is_held(cut_off)
    assert "commit3" in cut_off.commits


def test_a_held_standby_is_neither_promoted_nor_rewound_without_the_operator(forked):
    primary, standby, _ = forked.nodes
    primary.power_off()
    start(primary)
    assert not any(forked.elect(node) for node in forked.nodes)
    record.consent(primary.host).touch()
    assert forked.elect(primary)
    with pytest.raises(Failure, match="choose a history"):
        cli.main(standby.host, ["may-rewind"])
    standby.run_timer(3 * UNTIL_COPY)
    assert standby.commits == ["commit1", "commit2"]


def test_the_operator_keeps_the_standbys_history(forked):
    former, chosen, other = forked.nodes
    forked.commit(former)
    former.power_off()
    start(former)
    assert cli.main(chosen.host, ["consent"]) == 0
    chosen.run_timer()
    assert (forked.leader, forked.lost()) == (chosen, [])
    assert not is_rewound(former)
    other.run_timer()
    forked.commit(chosen, other)
    assert forked.acknowledged == other.commits == ["commit1", "commit2", "commit4"]


def test_the_operator_keeps_the_primary_s_history(forked):
    primary, *standbys = forked.nodes
    for node in standbys:
        node.lose_data()
        node.finish_copy()
        node.run_timer()
    forked.commit(primary, *standbys)
    assert forked.acknowledged[-1] == "commit3"
    assert check(primary)[0] == OK
