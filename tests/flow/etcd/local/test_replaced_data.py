"""An operator has replaced etcd's data directory, and has left keel's marker beside it.

netns/scenarios/etcd_textbook.py does the same with the real `etcdutl snapshot restore`.
"""

import shutil

import pytest

from tests.fakes import raftlog
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.etcd.cluster.member_replacement_kit import own_id, recover, refused, whole_again
from tests.flow.etcd.cluster.reset_kit import RESET_DONE, reset
from tests.flow.growing import FOUNDERS, the_cluster, three_with_a_past
from tests.flow.held import warned

pytestmark = pytest.mark.simulated_hours
world = given(three_with_a_past)


def restore_by_hand(world, name, *, cluster=None, member=None, term=1):
    """Give the member a log with these IDs, by default its own."""
    node, member = world.net.nodes[name], member or own_id(world, name)
    node.units.stop(UNIT)
    shutil.rmtree(node.paths.etcd_log)
    node.paths.etcd_log.mkdir()
    cluster = cluster or the_cluster(world).id
    log = raftlog.written(member=member, cluster=cluster, voters=[member], term=term, index=3)
    (node.paths.etcd_log / "1.wal").write_bytes(log)


def refusal_of_start(world, name):
    world.refused.clear()
    world.net.nodes[name].units.start(UNIT)
    assert name not in world.etcd.processes
    ((_, error),) = world.refused
    assert error.rule == "start-data-replaced"
    return error.summary()


@pytest.mark.parametrize(
    ("ids", "cause"),
    [
        ({"cluster": 0xABC, "term": 5}, "belongs to etcd cluster abc"),
        ({"member": 0xDEF, "term": 5}, "belongs to etcd member def"),
        ({}, "was restored from a snapshot without keel"),
    ],
    ids=["another cluster", "another member", "the same IDs"],
)
def test_etcd_does_not_start_and_the_hint_replaces_the_member(world, ids, cause):
    restore_by_hand(world, "b", **ids)
    assert cause in refusal_of_start(world, "b")
    world.timers("b")
    (warning,) = [one for one in warned(world, "b") if cause in one["text"]]
    assert "`keel mesh etcd recover`" in warning["remedy"]
    recover(world, "b")
    whole_again(world, "b")
    world.etcd.write_logs()
    world.net.nodes["b"].units.restart(UNIT)
    assert "b" in world.etcd.processes  # The guard accepts the new member ID.


def test_a_rebuilt_marker_does_not_admit_the_data_of_another_member(world):
    restore_by_hand(world, "b", member=own_id(world, "c"), term=5)
    world.host("b").paths.etcd_marker.write_bytes(b"{")
    assert "belongs to etcd member" in refusal_of_start(world, "b")


def test_a_reset_prefers_the_original_data_to_replaced_data(world):
    world.etcd.write_logs()
    for name in "bc":
        restore_by_hand(world, name, cluster=0xABC, term=99)
    world.net.clock.sleep(20)
    assert refused(lambda: reset(world, at="b")) == "reset-not-newest"
    assert reset(world) == RESET_DONE
    world.timers(*FOUNDERS, seconds=10.0, rounds=12)
    assert world.formed(FOUNDERS)
