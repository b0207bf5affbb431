"""keel's directories are links to a data disk, which may be missing or may refuse writes."""

import errno
import shutil

import pytest

from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_voters
from tests.flow.held import warned
from tests.flow.node.data_disk_kit import DATA, STATE, link_to_disk, unmounted
from tests.flow.replace.replace_kit import (
    assert_whole,
    die,
    five,
    join_all,
    key,
    machines,
    refused,
    replace,
    run,
    until_voters,
)

world = given(three_voters)


def stop_etcd(world, name):
    world.net.nodes[name].units.stop(ETCD_UNIT)
    world.etcd.settle()


def test_a_member_with_links_recovers_its_data(world):
    link_to_disk(world, "c")
    stop_etcd(world, "c")
    shutil.rmtree(world.host("c").paths.etcd_data / "member")
    run(world, "c", "mesh etcd recover")
    until_voters(world, "abc")


@pytest.mark.simulated_hours
def test_a_node_with_links_joins_and_leaves(world):
    node = world.node("d")
    link_to_disk(world, "d")
    world.admit("d")
    assert_whole(world, "abcd", "abcd")
    run(world, "d", "mesh leave --yes")
    assert list(node.root.glob("disk/keel/left/*/mesh"))
    assert list(node.root.glob("disk/keel-etcd/data.left-*"))


@pytest.mark.simulated_hours
def test_the_last_survivor_replaces_the_others_once_its_disk_is_mounted(world):
    link_to_disk(world, "c", [DATA])
    die(world, "ab")
    with unmounted(world, "c"):
        error = refused(world, "c", f"mesh replace a b --key {key(world)}")
    assert error["rule"] == "disk-not-mounted"
    join_all(world, replace(world, "c", "a b"), "xy")
    assert_whole(world, "cxy", "abc")


def test_a_reset_does_not_count_another_survivors_unmounted_log_as_lost(tmp_path):
    world = five(tmp_path)
    link_to_disk(world, "e", [DATA])
    die(world, "abc", d=1)
    stop_etcd(world, "e")
    with unmounted(world, "e"):
        error = refused(world, "d", f"mesh replace a b c --key {key(world)}")
    assert error["rule"] == "reset-unread"


@pytest.mark.parametrize("directory", [STATE, DATA])
def test_commands_name_a_dangling_link_and_change_nothing(world, directory):
    link_to_disk(world, "c", [directory])
    stop_etcd(world, "c")
    with unmounted(world, "c"):
        for line in ("etcd tend", "status", "doctor"):
            output = typed(world, "c", f"mesh {line} --json")[1]
            assert f"var/lib/{directory} is a dangling link" in output
            assert "mesh create" not in output
            assert "etcd recover" not in output
        before = machines(world)
        for line in ("etcd recover", "leave --yes"):
            status, error = document(world, "c", f"mesh {line}")
            assert (status, error["rule"]) == (3, "disk-not-mounted")
        assert machines(world) == before
    run(world, "c", "spec apply")
    assert_whole(world, "abc", "abc")


@pytest.mark.parametrize("directory", [STATE, DATA])
def test_a_node_with_a_dangling_link_creates_no_mesh(world, directory):
    world.node("d")
    link_to_disk(world, "d", [directory])
    with unmounted(world, "d"):
        assert document(world, "d", "mesh create")[1]["rule"] == "disk-not-mounted"


@pytest.mark.parametrize("number", [errno.EROFS, errno.EIO])
def test_a_failed_file_system_explains_the_stopped_etcd(world, number):
    node = world.net.nodes["c"]
    node.machine.file_system_errors[node.paths.etcd_data.parent] = number
    stop_etcd(world, "c")
    found = {one["code"]: one for one in warned(world, "c")}
    assert found["etcd-down"]["caused_by"] == "disk-unusable"
    assert "disk first" in found["etcd-down"]["remedy"]
    assert "dmesg" in found["disk-unusable"]["remedy"]


def test_the_doctor_finds_a_quota_by_writing(world):
    world.net.nodes["c"].disk.fail["try_write"] = errno.EDQUOT
    assert "raise the disk quota" in typed(world, "c", "mesh doctor --json")[1]


def test_a_start_gives_etcds_files_back_to_its_user(world):
    disk = world.net.nodes["c"].disk
    stop_etcd(world, "c")
    files = [name for name, owner in disk.owners.items() if owner == "etcd"]
    disk.owners |= dict.fromkeys(files, "54321")
    assert_whole(world, "abc", "abc")
    assert {disk.owners[name] for name in files} == {"etcd"}


def test_apply_syncs_a_spec_that_an_editor_has_not_synced(world):
    done = world.net.nodes["c"].effects.done
    before = len(done)
    run(world, "c", "spec apply")
    assert "disk sync_file etc/keel/spec.yaml" in done[before:]
