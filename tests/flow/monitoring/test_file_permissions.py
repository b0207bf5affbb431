"""Directories with keys or data are private, and the status warns if one is not."""

import os

import pytest

from keel.mesh.monitoring.deciding.local_warnings import exposed_directories
from keel.mesh.monitoring.observing.local_status import private_directories
from keel.system.files import DurableFiles
from tests.flow.held import status_json
from tests.flow.world import World

KINDS = {
    "the mesh's directory": "var/lib/keel/mesh",
    "etcd's directory": "var/lib/keel/etcd",
    "etcd's configuration": "etc/etcd/keel",
    "etcd's data": "var/lib/keel-etcd/data",
    "the parent of etcd's data": "var/lib/keel-etcd",
}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """a is a voter and the signer; d has not joined."""
    made = World(tmp_path_factory.mktemp("world"))
    made.cluster("abc", spare="d")
    return made


def exposed(host):
    return tuple(exposed_directories(private_directories(host)))


def one(world, name, pattern):
    root = world.net.nodes[name].root
    return sorted(root.glob(pattern))[0]


def test_all_directories_are_private_after_installation(world):
    assert {name: exposed(world.host(name)) for name in "abcd"} == dict.fromkeys("abcd", ())


@pytest.mark.parametrize("kind", KINDS)
def test_a_directory_that_other_users_can_read_is_a_warning(world, kind):
    path = one(world, "a", KINDS[kind])
    before = path.stat().st_mode & 0o7777
    os.chmod(path, before | 0o040)
    try:
        (found,) = exposed(world.host("a"))
        assert found.subject == str(path)
        assert f"mode {before | 0o040:04o} gives other users access" in found.text
        assert f"chmod {before:o} {path}" in found.remedy
    finally:
        os.chmod(path, before)


@pytest.mark.parametrize("kind", KINDS)
def test_a_directory_with_the_wrong_owner_is_a_warning(world, kind):
    node, path = world.net.nodes["a"], one(world, "a", KINDS[kind])
    name = str(path.relative_to(node.root))
    before = node.disk.owners.get(name)
    node.disk.owners[name] = "nobody"
    try:
        (found,) = exposed(node.host)
        assert found.subject == str(path)
        assert f"owned by nobody instead of {before or 'root'}" in found.text
        assert f"chown {before or 'root'}:" in found.remedy
    finally:
        node.disk.owners.pop(name)
        if before is not None:
            node.disk.owners[name] = before


def test_a_linked_data_directory_is_checked_at_its_target(world):
    """The mode of a symbolic link is always 0777, so the target's mode counts."""
    node = world.net.nodes["a"]
    there, disk = one(world, "a", "var/lib/keel-etcd"), node.root / "data-disk"
    there.rename(disk)
    there.symlink_to(disk)
    try:
        assert exposed(node.host) == ()
        disk.chmod(0o755)
        assert [found.subject for found in exposed(node.host)] == [str(there)]
    finally:
        there.unlink()
        disk.chmod(0o700)
        disk.rename(there)


def test_status_shows_an_exposed_directory_and_the_fix(world):
    path = world.host("a").paths.mesh
    os.chmod(path, 0o704)
    warnings = [w for w in status_json(world.host("a"))["warnings"] if w["code"] == "file-exposed"]  # type: ignore[attr-defined]
    os.chmod(path, 0o700)
    assert [(w["severity"], str(path) in w["text"]) for w in warnings] == [("critical", True)]
    assert "chmod 700" in warnings[0]["remedy"]


def test_the_real_disk_reports_mode_owner_and_missing_files(tmp_path):
    files, path = DurableFiles(), tmp_path / "key"
    assert files.access(path) is None
    files.write(path, b"x")
    assert files.access(path) == (0o600, path.owner())
    if os.geteuid() == 0:
        os.chown(path, 54321, 54321)
        assert files.access(path) == (0o600, "54321")


def test_the_run_directory_is_private_and_a_pass_does_not_change_its_mode(world):
    node = world.net.nodes["a"]
    before = len(node.effects.done)
    world.net.clock.sleep(1200)
    world.timers("a")
    changed = f"disk set_access {node.paths.run.relative_to(node.root)}"
    assert changed not in node.effects.done[before:]
    assert node.paths.run.stat().st_mode & 0o7777 == 0o700
