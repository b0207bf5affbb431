"""A state file that was deleted is missed by what lies beside it, as one that is damaged."""

import shutil

import pytest

from keel.errors import Refused
from keel.mesh import etcd
from keel.mesh.etcdcluster import memberplace
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import setaside
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.growing import three_voters

world = given(three_voters)


def test_a_signer_without_its_key_says_so_and_makes_no_other(world):
    node = world.net.nodes["a"]
    shutil.rmtree(node.paths.roots)
    world.tend("a")
    (failed,) = files.load_failures(node.host).entries
    assert failed.code == "signer-key-missing"
    with pytest.raises(Refused, match="its key is not here"):
        etcd.after_create(node.host, world.spec("a"), world.loaded("a"))
    assert not node.paths.roots.exists()


@pytest.mark.parametrize(
    ("name", "file"),
    [("a", "roots/g1/root.pem"), ("a", "cluster.json"), ("c", "cluster.json"), ("c", "lived")],
)
def test_what_is_deleted_while_etcd_runs_is_had_again(world, name, file):
    node = world.net.nodes[name]
    path = node.paths.etcd / file
    held = path.read_bytes()
    path.unlink()
    world.tend(name)
    assert path.read_bytes() == held
    assert [lost for lost, _ in setaside.list_damaged(node.host)] == [str(path)]
    assert files.load_cluster(node.host).stage is Stage.FORMED
    assert files.load_queue(node.host).entries == ()


def test_the_marker_of_data_that_is_served_is_written_again(world):
    """keel's check let this etcd start over it."""
    marker = world.net.nodes["c"].paths.etcd_marker
    held = marker.read_bytes()
    marker.unlink()
    world.tend("c")
    assert marker.read_bytes() == held


@pytest.mark.lives
def test_data_without_a_marker_is_replaced_by_the_others(world):
    """Nobody knows whose it is: the way on is a new place, which moves it aside."""
    node = world.net.nodes["c"]
    node.paths.etcd_marker.unlink()
    node.units.stop(UNIT)
    world.tend("c")
    (failed,) = files.load_failures(node.host).entries
    assert "`keel mesh etcd recover --replace`" in failed.remedy
    memberplace.recover(node.host, world.spec("c"), world.loaded("c"))
    world.rest(*"abc")
    assert world.formed("abc")


def test_a_whole_state_directory_is_not_missed(world):
    """Whoever has nothing of the etcd cluster is in none."""
    node = world.net.nodes["c"]
    shutil.rmtree(node.paths.etcd)
    assert files.load_cluster(node.host).stage is Stage.IDLE


@pytest.mark.lives
def test_who_left_and_joins_again_without_a_boot_misses_no_count(world):
    world.leave("c")
    world.admit("c")
    world.rest(*"abc")
    assert world.formed("abc")
    assert list(setaside.list_damaged(world.host("c"))) == []
