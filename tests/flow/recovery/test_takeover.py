"""`keel mesh replace --key` after `replace-ca-now`, while not every member has followed."""

import shutil

import pytest

from keel.mesh.etcd.signer import record as signer_record
from tests.fakes.etcd import UNIT
from tests.flow.etcd.rotation.rotation_kit import trusted
from tests.flow.etcd.signer.missed_kit import assert_caught_up, rounds
from tests.flow.recovery.test_escrow_first import REPLACE_NOW, root_not_copied
from tests.flow.replace.replace_kit import die, five, join_all, key, replace, run

pytestmark = pytest.mark.simulated_hours


def test_a_new_signer_replaces_the_root_that_the_stolen_signer_has_made(tmp_path):
    world = five(tmp_path)
    die(world, "e")
    run(world, "a", REPLACE_NOW)
    rounds(world, 3)
    world.net.clock.leap(3 * 86400)
    rounds(world, 2)
    die(world, "a")
    replace(world, "b", "a")
    rounds(world)
    stolen = trusted(world, "b")
    run(world, "b", "mesh etcd replace-ca-now --confirm b")
    assert trusted(world, "b") != stolen


def test_the_only_survivor_with_data_takes_over_although_it_is_behind(tmp_path):
    world = root_not_copied(tmp_path)
    world.sync("a")
    signer_record.follow(world.host("b"))
    die(world, "a")
    run(world, "c", f"mesh remove a --key {key(world)} --confirm a")
    world.net.nodes["b"].units.stop(UNIT)
    shutil.rmtree(world.host("b").paths.etcd_data)
    rounds(world, 3)
    join_all(world, replace(world, "c", "a"), "x")
    assert_caught_up(world, "bcx", "c")
