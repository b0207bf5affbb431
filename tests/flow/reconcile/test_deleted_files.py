"""A state file that was deleted is missed by what lies beside it, as one that is damaged."""

import shutil

import pytest

from keel.errors import Refused
from keel.mesh import etcd
from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import set_aside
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
    assert [lost for lost, _ in set_aside.list_damaged(node.host)] == [str(path)]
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
    member_place.recover(node.host, world.spec("c"), world.loaded("c"))
    world.rest(*"abc")
    assert world.formed("abc")


def test_a_whole_state_directory_is_not_missed(world):
    """Whoever has nothing of the etcd cluster is in none."""
    shutil.rmtree(world.host("c").paths.etcd)
    assert files.load_cluster(world.host("c")).stage is Stage.IDLE
    assert files.load_disk_age(world.host("c")).counter == 0  # though its spare copy is there


def test_a_count_that_is_deleted_while_the_machine_is_off_is_had_from_its_copy(world):
    world.off("c")
    world.host("c").paths.disk_age.unlink()
    world.boot("c")
    assert "c" in world.etcd.processes


@pytest.mark.lives
def test_a_new_place_on_a_disk_from_before_the_cluster_finds_no_damage(world):
    world.off("c")
    host, paths = world.host("c"), world.host("c").paths
    for path in (paths.disk_age, paths.disk_age_copy, paths.etcd_cluster, paths.etcd_record):
        path.unlink()
    shutil.rmtree(paths.etcd_marker.parent)
    world.boot("c")
    world.settle()
    member_place.recover(world.host("c"), world.spec("c"), world.loaded("c"))
    world.rest(*"abc")
    assert world.formed("abc")
    assert list(set_aside.list_damaged(host)) == []
