"""`keel mesh etcd env` on a member that cannot run etcd."""

from tests.flow.commands import document
from tests.flow.world import World


def test_the_hint_sends_the_operator_to_a_member_that_runs_etcd(tmp_path):
    world = World(tmp_path)
    world.mesh("a", mode="local")
    status, error = document(world, "a", "mesh etcd env")
    assert (status, error["rule"]) == (3, "no-certificate")
    assert "cannot run etcd" in error["summary"]
    assert "on a member that runs etcd" in error["remedy"]
    assert "tend" not in error["remedy"]
