"""The exit statuses 3 and 5 promise that nothing was changed. After a change, the status is 4."""

from keel.mesh.node import store
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)


def test_apply_has_enabled_a_unit_when_it_finds_etcd_locked(world):
    world.net.nodes["b"].units.disable("keel-mesh-sync.timer")
    with store.between_passes(world.host("b")):
        status, error = document(world, "b", "spec apply")
        assert (status, error["code"]) == (4, "locked")
        assert document(world, "b", "spec apply")[0] == 5


def test_defrag_has_defragmented_when_the_database_is_still_full(world):
    world.etcd.full.add("b")
    world.etcd.used = 300 << 20
    status, error = document(world, "b", "mesh etcd defrag")
    assert (status, error["rule"]) == (4, "space-still-full")


def test_leave_has_removed_the_node_when_a_state_file_is_damaged(world):
    node = world.net.nodes["c"]
    answer = node.handler

    def after_the_removal(path, source, body):
        if world.loaded("b").me is None:
            world.host("b").paths.etcd_cluster.write_text("{")
        return answer(path, source, body)

    node.handler = after_the_removal
    status, error = document(world, "b", "mesh leave --yes")
    assert (status, error["code"]) == (4, "state-corrupt")
