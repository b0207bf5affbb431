"""keel.system.copy_directory on real directories, and with the real findmnt."""

import os
import stat
import subprocess
from pathlib import Path

import pytest

import keel
from keel.formats import codec
from keel.mesh.etcd.backup.copy_names import DirectoryRequest, DirectoryResult, Series
from keel.system import copy_directory
from keel.system.processes import Programs
from keel.system.snapshots import SnapshotDisk
from keel.values.record_types import replace
from tests.fakes.machine import FakeProc

SERIES = Series(node="a", mesh="11111111", cluster="22222222")
NEW = f"{SERIES}-20260110T080000Z.age"
NOT_THIS_SERIES = (
    "a-99999999-22222222-20260101T080000Z.db",
    "a-99999999-22222222-20260101T080000Z.db.part",
    "a-11111111-99999999-20260101T080000Z.age",
    "b-11111111-22222222-20260101T080000Z.db",
    "b-11111111-22222222-20260101T080000Z.db.part",
    "b-a-11111111-22222222-20260101T080000Z.db",
    f"{SERIES}-20260101T080000Z.db.good",
    f"{SERIES}-20261399T080000Z.age",
    f"{SERIES}-saturday.age",
    "a-saturday.sealed",
)


@pytest.fixture
def share(tmp_path):
    (tmp_path / "share").mkdir()
    return tmp_path / "share"


@pytest.fixture
def job(tmp_path, share):
    source = tmp_path / "snapshot"
    source.write_bytes(b"data")
    return DirectoryRequest(
        source=str(source), directory=str(share), name=NEW, series=SERIES, keep=2
    )


def fill(share, *names):
    for name in names:
        (share / name).write_bytes(b"old")


def with_fstab(file, text):
    """Programs whose findmnt reads this fstab."""
    file.write_text(text)
    proc, real = FakeProc(), Programs()
    proc.answers["findmnt",] = lambda call: real.run(call.argv, check=False)
    proc.answers["findmnt", "--fstab"] = lambda call: real.run(
        [*call.argv, f"--tab-file={file}"], check=False
    )
    return proc


def test_only_this_node_s_copies_of_this_cluster_are_pruned(share, job):
    yesterday = [f"{SERIES}-20260109T080000Z{suffix}" for suffix in (".age", ".sealed")]
    fill(share, *NOT_THIS_SERIES, *yesterday, f"{SERIES}-20260108T080000Z.db")
    result = copy_directory.store(job, FakeProc())
    assert (result.problem, result.unencrypted) == ("", ())
    assert set(os.listdir(share)) == {NEW, *yesterday, *NOT_THIS_SERIES}


def test_partial_files_of_interrupted_copies_are_deleted(share, job):
    fill(share, f"{NEW}.part", f"{SERIES}-20260101T080000Z.db.part")
    copy_directory.store(job, FakeProc())
    assert set(os.listdir(share)) == {NEW}


def test_a_failed_copy_leaves_nothing_and_prunes_nothing(share, job):
    old = f"{SERIES}-20260101T080000Z.db"
    fill(share, old)
    (share / NEW).mkdir()
    assert copy_directory.store(replace(job, keep=1), FakeProc()).problem == "is a directory"
    assert set(os.listdir(share)) == {old, NEW}


def test_an_old_copy_that_cannot_be_deleted_is_named(share, job):
    (share / f"{SERIES}-20260101T080000Z.db").mkdir()
    result = copy_directory.store(replace(job, keep=1), FakeProc())
    assert not result.problem
    assert "cannot delete the old copy" in result.notes[-1]


def test_the_directory_is_never_created(share, job):
    share.rmdir()
    assert copy_directory.store(job, FakeProc()).problem == "no such file or directory"
    assert not share.exists()


@pytest.mark.parametrize("path", ["my nas", "my nas/keel/", "my nas/none", "link"])
def test_nothing_is_written_below_a_mount_point_that_is_not_mounted(tmp_path, job, path):
    nas = tmp_path / "my nas"
    (nas / "keel").mkdir(parents=True)
    (tmp_path / "link").symlink_to(nas / "keel")
    fstab = f"/swap none swap sw 0 0\nnas:/x {tmp_path}/my\\040nas/ nfs noauto 0 0\n"
    proc = with_fstab(tmp_path / "fstab", fstab)
    result = copy_directory.store(replace(job, directory=f"{tmp_path}/{path}"), proc)
    assert result.problem == f"{nas} is not mounted"
    assert list(nas.rglob("*")) == [nas / "keel"]
    assert not copy_directory.store(job, proc).problem


def test_a_mount_point_that_fstab_names_by_a_link_must_be_mounted(tmp_path, share, job):
    (tmp_path / "link").symlink_to(share)
    proc = with_fstab(tmp_path / "fstab", f"nas:/x {tmp_path}/link nfs noauto 0 0\n")
    assert copy_directory.store(job, proc).problem == f"{share} is not mounted"


def test_the_program_writes_a_copy_that_only_its_owner_reads(share, job):
    argv = SnapshotDisk().directory_program()
    environment = {"PYTHONPATH": str(Path(keel.__file__).parent.parent)}
    done = subprocess.run(
        argv, input=codec.dumps(job), capture_output=True, umask=0, env=environment, check=True
    )
    assert not codec.loads(DirectoryResult, done.stdout, max_bytes=1 << 16).problem
    assert (share / NEW).read_bytes() == b"data"
    assert stat.S_IMODE((share / NEW).stat().st_mode) == 0o600
