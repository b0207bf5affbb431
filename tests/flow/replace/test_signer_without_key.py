"""A signer that has lost the root's key gets the key back when it replaces dead members."""

import shutil

import pytest

from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate.state import State
from tests.fakes.effects import Crash
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    die,
    disk_of,
    follow_next,
    hint_of,
    join_all,
    key,
    refused,
    replace,
    run,
    three,
    until_voters,
    with_key,
)

pytestmark = pytest.mark.simulated_hours


def lose_root_key(world, name):
    shutil.rmtree(world.host(name).paths.etcd / "roots")


@pytest.mark.parametrize(("dead", "voters"), [("c", "abx"), ("bc", "axy")])
def test_the_signer_signs_again_with_the_same_root(tmp_path, dead, voters):
    world = three(tmp_path)
    roots = State(world.host("a")).roots
    die(world, dead)
    lose_root_key(world, "a")
    join_all(world, replace(world, "a", " ".join(dead)), "xy"[: len(dead)])
    assert_whole(world, voters, "abc")
    assert State(world.host("a")).roots == roots


def test_the_last_survivor_is_not_told_to_switch_itself_off(tmp_path):
    world = three(tmp_path)
    die(world, "bc")
    lose_root_key(world, "a")
    world.timers("a", rounds=2)
    hint = hint_of(world, "a", "etcd-failed")
    assert "switch" not in hint
    run(world, "a", with_key(world, command(hint, "mesh replace")) + " --yes")
    assert State(world.host("a")).authority is not None


def test_without_the_recovery_key_the_refusal_asks_for_it(tmp_path):
    world = three(tmp_path)
    die(world, "c")
    lose_root_key(world, "a")
    follow_next(world, "a", refused(world, "a", "mesh replace c"))
    assert State(world.host("a")).authority is not None


def test_a_backup_of_the_directory_works_too(tmp_path):
    world = three(tmp_path)
    backup = world.net.nodes["a"].root / "backup"
    shutil.copytree(disk_of(world, "a"), backup, symlinks=True)
    die(world, "c")
    lose_root_key(world, "a")
    replace(world, "a", "c", f"--from {backup}")
    assert State(world.host("a")).authority is not None


def test_a_certificate_that_the_copy_lacks_is_still_revoked(tmp_path):
    world = three(tmp_path)
    run(world, "c", f"mesh etcd credentials app --out {world.net.nodes['c'].root / 'app'}")
    serial = State(world.host("a")).ledger.lines[-1].serial
    lose_root_key(world, "a")
    die(world, "c")
    replace(world, "a", "c")
    assert serial in State(world.host("a")).ledger.revoked


def test_the_same_command_continues_after_a_kill_before_the_signing_record(tmp_path):
    world = three(tmp_path)
    die(world, "bc")
    lose_root_key(world, "a")
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda effect: node.paths.signing.name in effect
    with pytest.raises(Crash):
        replace(world, "a", "b c")
    node.new_life()
    assert node.paths.signer_state.exists()
    join_all(world, replace(world, "a", "b c"), "xy")
    assert_whole(world, "axy", "abc")


def restored_to_before_a_new_root(tmp_path):
    """The list of members on a knows of the new root, but no tend has run since the restore."""
    world = three(tmp_path)
    paths = world.host("a").paths
    backups = {place: tmp_path / "backup" / place.name for place in (paths.etcd, paths.recovery)}
    for place, backup in backups.items():
        shutil.copytree(place, backup, symlinks=True)
    run(world, "a", "mesh etcd replace-ca-now --confirm a")
    world.timers(*"abc", seconds=7.0, rounds=3)
    for place, backup in backups.items():
        shutil.rmtree(place)
        shutil.copytree(backup, place, symlinks=True)
    return world


def test_the_key_of_a_new_root_comes_from_the_copy_on_another_member(tmp_path):
    world = restored_to_before_a_new_root(tmp_path)
    die(world, "c")
    join_all(world, replace(world, "a", "c"), "x")
    until_voters(world, "abx")
    assert certs.generation_of(State(world.host("a")).authority.certificate) == 2


def test_an_old_copy_does_not_bring_a_replaced_root_back(tmp_path):
    world = restored_to_before_a_new_root(tmp_path)
    die(world, "bc")
    lose_root_key(world, "a")
    error = refused(world, "a", f"mesh replace b c --key {key(world)}")
    assert error["rule"] == "not-the-holder"
    assert "keep its disk" in error["remedy"]
