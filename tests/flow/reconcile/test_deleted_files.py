"""If other files show that a state file was deleted, keel treats that file as damaged."""

import shutil

import pytest

from keel.mesh import etcd
from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import set_aside
from keel.results.errors import Refused
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.growing import three_voters

world = given(three_voters)


def test_a_signer_without_its_root_key_fails_and_creates_no_new_root(world):
    node = world.net.nodes["a"]
    shutil.rmtree(node.paths.roots)
    world.tend("a")
    (failed,) = files.load_failures(node.host).entries
    assert failed.code == "signer-key-missing"
    with pytest.raises(Refused, match="does not have the key of root g1"):
        etcd.after_create(node.host, world.spec("a"), world.loaded("a"))
    assert not node.paths.roots.exists()


@pytest.mark.parametrize(
    ("name", "file"),
    [("a", "roots/g1/root.pem"), ("a", "cluster.json"), ("c", "cluster.json"), ("c", "lived")],
)
def test_a_file_that_is_deleted_while_etcd_runs_is_restored(world, name, file):
    node = world.net.nodes[name]
    path = node.paths.etcd / file
    held = path.read_bytes()
    path.unlink()
    world.tend(name)
    assert path.read_bytes() == held
    assert [lost for lost, _ in set_aside.list_damaged(node.host)] == [str(path)]
    assert files.load_cluster(node.host).stage is Stage.FORMED
    assert files.load_queue(node.host).entries == ()


def test_the_marker_of_a_running_etcd_is_written_again(world):
    """The start guard has already accepted this data."""
    marker = world.net.nodes["c"].paths.etcd_marker
    held = marker.read_bytes()
    marker.unlink()
    world.tend("c")
    assert marker.read_bytes() == held


@pytest.mark.simulated_hours
def test_data_without_a_marker_is_replaced_by_recover(world):
    """The origin of the data is unknown, so `recover` must move the data aside."""
    node = world.net.nodes["c"]
    node.paths.etcd_marker.unlink()
    node.units.stop(UNIT)
    world.tend("c")
    (failed,) = files.load_failures(node.host).entries
    assert "`keel mesh etcd recover`" in failed.remedy
    member_place.recover(node.host, world.spec("c"), world.loaded("c"))
    world.rest(*"abc")
    assert world.formed("abc")


def test_a_missing_state_directory_is_no_damage(world):
    """A node without any state for etcd is not in a cluster."""
    shutil.rmtree(world.host("c").paths.etcd)
    assert files.load_cluster(world.host("c")).stage is Stage.IDLE
    assert files.load_disk_counter(world.host("c")).counter == 0  # although the spare copy exists


def test_a_disk_counter_that_is_deleted_while_the_machine_is_off_is_restored_from_its_copy(world):
    world.off("c")
    world.host("c").paths.disk_counter.unlink()
    world.boot("c")
    assert "c" in world.etcd.processes


@pytest.mark.simulated_hours
def test_recover_reports_no_damage_on_a_disk_from_before_the_cluster(world):
    world.off("c")
    host, paths = world.host("c"), world.host("c").paths
    for path in (
        paths.disk_counter,
        paths.disk_counter_copy,
        paths.etcd_cluster,
        paths.etcd_record,
    ):
        path.unlink()
    shutil.rmtree(paths.etcd_marker.parent)
    world.boot("c")
    world.settle()
    member_place.recover(world.host("c"), world.spec("c"), world.loaded("c"))
    world.rest(*"abc")
    assert world.formed("abc")
    assert list(set_aside.list_damaged(host)) == []
