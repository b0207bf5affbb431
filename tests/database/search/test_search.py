"""No sequence within the bounds loses a commit. `make search` has the manual's bounds."""

import re
from pathlib import Path

import pytest

from keel_postgresql.failover import cli as failover
from keel_postgresql.host import Failure
from tests.database.fakes.cluster import Cluster, Record
from tests.database.search.explore import explore
from tests.database.search.model import UNLIMITED, Bounds, Safeguards

ROLE = Path(__file__).parents[3] / "ansible/roles/postgresql"
ANY_OUTAGES = {"stops": UNLIMITED, "hangs": UNLIMITED}
LOSS = "the primary lacks an acknowledged commit"
TOTAL_LOSS = "no disk has an acknowledged commit"
WAKING = Bounds(commits=1, promotions=1, hangs=1, outdated_caches=1, lost_disks=1)
RESTORE = Bounds(commits=1, promotions=1, restored_disks=1)


def keeps_data(node):
    try:
        return failover.main(node.host, ["may-rewind"]) != 0
    except Failure:
        return True


@pytest.fixture
def safeguards(tmp_path):
    """Observe the real programs and settings, so that the model follows a change of those."""
    cluster = Cluster(tmp_path, "abc")
    _, candidate, empty = cluster.nodes
    empty.lose_data()
    cluster.leader = candidate
    empty.finish_copy()
    assert cluster.elect(candidate)
    former, _, third = Cluster(tmp_path / "waking").wake_former_primary()
    keeps_at_once = keeps_data(third)
    former.run_timer()
    reset = Cluster(tmp_path / "reset")
    old_primary, later, _ = reset.nodes
    later.log.append(Record(2, "promotion of b"))
    later.write_files()
    old_primary.run_timer()
    scripts = {path.stem: path.read_text() for path in ROLE.glob("templates/*.j2")}
    defaults = scripts["defaults.conf"]
    (needed,) = re.findall(r"^synchronous_standby_names = 'ANY (\d+) ", defaults, re.MULTILINE)
    is_strict = "synchronous_mode_strict: false" not in (ROLE / "vars/main.yml").read_text()
    return Safeguards(
        copies_only_a_primary=not empty.serves,
        only_hosts_confirm=int(needed) == 99 and not is_strict,
        guard_ends_timeline=[row[0] for row in cluster.history] == [1],
        keeps_data_before_record=keeps_at_once,
        timer_passes_over_all=keeps_data(third),
        recovery_writes_no_log="postgres: {{ _keel_pg_library }}/server" in scripts["config.yml"],
        boot_raises_doubt="/start-patroni\n" in scripts["keel.conf"],
        keeps_later_timeline=keeps_data(later),
    )


def large(hosts, **bounds):
    return pytest.param(hosts, Bounds(**bounds), marks=pytest.mark.exhaustive)


@pytest.mark.parametrize(
    ("hosts", "bounds"),
    [
        (3, Bounds(commits=1, promotions=1, lost_disks=1, repairs=UNLIMITED, **ANY_OUTAGES)),
        (3, Bounds(commits=1, promotions=2, hangs=UNLIMITED)),
        (3, WAKING),
        (3, RESTORE),
        (3, Bounds(commits=1, promotions=2, etcd_resets=1)),
        large(3, commits=2, promotions=2, lost_disks=1, repairs=UNLIMITED, **ANY_OUTAGES),
        large(3, **WAKING._replace(stops=1, repairs=1)._asdict()),
        large(3, commits=1, promotions=2, restored_disks=1),
        large(3, commits=1, promotions=1, restored_disks=2),
        large(3, commits=1, promotions=2, etcd_resets=1, stops=1),
        large(3, commits=1, promotions=1, etcd_resets=1, hangs=1),
        large(3, commits=1, promotions=1, restored_disks=1, etcd_resets=1),
        large(5, commits=1, promotions=1, lost_disks=1, stops=1),
        large(5, commits=1, promotions=1, stops=2),
        large(5, commits=1, promotions=1, stops=1, hangs=1),
    ],
    ids=str,
)
def test_no_sequence_breaks_a_promise(safeguards, hosts, bounds):
    result = explore(hosts, bounds, safeguards)
    print(f"{result.states} states")
    assert result.story == ()
    assert result.states > 1000


def test_the_copy_of_a_candidate_would_lose_a_commit(safeguards):
    unsafe = safeguards._replace(copies_only_a_primary=False)
    story = explore(3, Bounds(commits=1, promotions=1, lost_disks=1), unsafe).story
    assert {"a loses its disk", "a copies the host with the lock", LOSS} <= set(story)


def test_a_foreign_client_would_lose_a_commit(safeguards):
    unsafe = safeguards._replace(only_hosts_confirm=False)
    story = explore(3, Bounds(commits=1, promotions=1, stops=UNLIMITED), unsafe).story
    assert {"a has a foreign client confirm", "a stops", LOSS} <= set(story)


def test_a_primary_that_wakes_would_lose_its_successor_s_commit(safeguards):
    unsafe = safeguards._replace(guard_ends_timeline=False)
    story = explore(3, Bounds(commits=1, promotions=1, stops=1, hangs=1), unsafe).story
    assert {"a hangs beyond its lock", "b writes a commit", "a takes the lock", LOSS} <= set(story)


def test_a_successor_that_returns_would_lose_the_commit_of_a_primary_that_woke(safeguards):
    unsafe = safeguards._replace(guard_ends_timeline=False)
    shortcuts = {"b writes a commit", "c takes the lock", "a passes the guard", "b is rewound"}
    shortcuts.add("b keeps its data, and copies")
    bounds = Bounds(commits=1, promotions=2, stops=2, hangs=1)
    story = explore(3, bounds, unsafe, without=shortcuts).story
    assert {"a hangs beyond its lock", "b stops", "a takes the lock", "a stops"} <= set(story)
    assert story[-2:] == ("b is promoted", LOSS)


def test_a_primary_that_wakes_with_an_outdated_cache_can_lose_a_commit(safeguards):
    bounds = Bounds(commits=1, promotions=1, stops=1, hangs=1, outdated_caches=1)
    story = explore(3, bounds, safeguards, excuses_waking=False).story
    assert story[-2:] == ("a renews its expired lock", LOSS)


@pytest.mark.parametrize("safeguard", ["keeps_data_before_record", "timer_passes_over_all"])
def test_a_rewind_of_the_third_host_would_lose_the_only_copy(safeguards, safeguard):
    # Within these bounds, the care for a later timeline would make up for the timer.
    without = safeguards._replace(keeps_later_timeline=False, **{safeguard: False})
    story = explore(3, WAKING, without).story
    assert {"b loses its disk", "a renews its expired lock", "c is rewound"} <= set(story)
    assert ("a records its return" in story) == (safeguard == "timer_passes_over_all")
    assert story[-1] == TOTAL_LOSS


@pytest.mark.parametrize("safeguard", ["recovery_writes_no_log", "boot_raises_doubt"])
def test_a_restored_primary_would_lose_a_commit(safeguards, safeguard):
    story = explore(3, RESTORE, safeguards._replace(**{safeguard: False})).story
    assert {"a goes back", "a is promoted", LOSS} <= set(story)


def test_a_rewind_after_a_reset_would_lose_the_commits_of_a_later_timeline(safeguards):
    bounds = Bounds(commits=1, promotions=1, etcd_resets=1, hangs=1)
    story = explore(3, bounds, safeguards._replace(keeps_later_timeline=False)).story
    assert {"a is named by old keys", "b is rewound", TOTAL_LOSS} <= set(story)


def test_two_lost_disks_can_lose_a_commit(safeguards):
    story = explore(3, Bounds(commits=1, promotions=0, lost_disks=2), safeguards).story
    assert story[-1] == TOTAL_LOSS
