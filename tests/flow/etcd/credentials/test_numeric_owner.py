"""`--owner` takes the numeric ID of a container's user."""

import os

import pytest

from keel.ports import Completed
from keel.system.disk import Disk
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster

pytestmark = pytest.mark.simulated_hours


@given
@arranged
def world(scratch):
    """`id` on b knows no user."""
    world = three_in_a_cluster(scratch)
    world.net.nodes["b"].proc.answers["id", "-u"] = Completed(returncode=1, stdout=b"", stderr=b"")
    return world


@pytest.mark.parametrize(("owner", "shown"), [("4321987", "4321987"), ("0", "root")])
def test_the_files_belong_to_the_id_and_are_written_only_once(world, owner, shown):
    host = world.host("b")
    status, found = document(world, "b", f"mesh etcd credentials app --owner {owner}")
    assert (status, found["owner"]) == (0, owner)
    key = host.paths.installed_credential("app") / "key.pem"
    assert host.files.access(key) == (0o400, shown)
    written = key.stat()
    world.tend("b")
    assert (key.stat().st_ino, key.stat().st_mtime_ns) == (written.st_ino, written.st_mtime_ns)


@pytest.mark.parametrize("owner", ["4294967295", "007", "+7", "\u0667", "1000:1000"])
def test_other_numbers_are_refused(world, owner):
    _, found = document(world, "b", f"mesh etcd credentials app --owner {owner}")
    assert found["rule"] == "no-such-user"


def test_the_real_disk_sets_a_numeric_owner(tmp_path):
    uid = os.getuid() or 4321987  # only root can give a file away
    Disk().create(tmp_path / "key.pem", b"", mode=0o400, owner=str(uid))
    assert (tmp_path / "key.pem").stat().st_uid == uid
