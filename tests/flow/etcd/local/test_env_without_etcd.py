"""`keel mesh etcd env` on a member that cannot run etcd."""

from tests.flow.commands import document
from tests.flow.world import World


def test_on_the_only_member_the_hint_says_how_to_enable_etcd(tmp_path):
    world = World(tmp_path)
    world.mesh("a", mode="local")
    status, error = document(world, "a", "mesh etcd env")
    assert (status, error["rule"]) == (3, "no-certificate")
    assert "cannot run etcd" in error["summary"]
    assert error["remedy"].startswith("install the package keel-overlay-etcd")
    assert error["remedy"].endswith("then run `keel spec apply`")
    assert "tend" not in error["remedy"]
