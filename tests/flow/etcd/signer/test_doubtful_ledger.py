"""After an event that may have cost the ledger a line, keel advises a new root until it has one."""

import json
import shutil

import pytest

from keel.formats import codec
from tests.flow.arranged import arranged, given
from tests.flow.etcd.signer.move_and_replace_kit import gone, move, rounds
from tests.flow.held import status_json
from tests.flow.replace.replace_kit import command, disk_of, run, three

world = given(three)


def advice(world, name):
    found = status_json(world.host(name))["advice"]
    return next((one for one in found if one["code"] == "revocation-incomplete"), None)


def replace_root(world, signer):
    run(world, signer, f"mesh etcd replace-ca-now --confirm {signer}")
    rounds(world, count=3)


@given
@arranged
def doubtful(scratch):
    world = three(scratch)
    assert advice(world, "a") is None
    world.host("a").paths.ledger.write_bytes(b"")
    rounds(world)
    return world


def test_the_advice_needs_no_removal(doubtful):
    assert "cannot revoke" not in advice(doubtful, "a")["text"]
    run(doubtful, "a", command(advice(doubtful, "a")["remedy"], "mesh etcd rotate") + " --dry-run")


@pytest.mark.simulated_hours
def test_the_advice_ends_with_the_root(doubtful):
    replace_root(doubtful, "a")
    assert advice(doubtful, "a") is None


def test_no_clock_ends_the_advice(doubtful):
    doubtful.net.clock.leap(400 * 86400)
    assert advice(doubtful, "a")


def test_the_advice_follows_the_ledger_to_the_next_signer(doubtful):
    move(doubtful, "a", "b")
    rounds(doubtful)
    assert advice(doubtful, "b")


def test_a_takeover_with_older_files_is_doubtful(world):
    old = shutil.copytree(disk_of(world, "a"), world.net.nodes["b"].root / "old", symlinks=True)
    run(world, "c", f"mesh etcd credentials app --out {world.net.nodes['c'].root / 'app'}")
    rounds(world)
    world.timers()
    gone(world)
    run(world, "b", f"mesh etcd signer replace --from {old}")
    assert advice(world, "b")


@pytest.mark.simulated_hours
def test_the_note_of_an_earlier_release_counts_until_the_root_has_changed(world):
    path, now = world.host("a").paths.bootstrap_log, world.host("a").clock.now()
    note = {"signer": world.loaded("a").key, "noticed": codec.to_json(now)}
    path.write_text(json.dumps(json.loads(path.read_text()) | {"lost": [note]}))
    assert advice(world, "a")
    world.net.clock.sleep(60)
    replace_root(world, "a")
    assert advice(world, "a") is None
