"""Nothing takes effect before it can be recovered, and the key leads out if no copy exists."""

import shutil
from functools import partial

import pytest

from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdstate import files
from keel.mesh.recovery import key as recovery_key, rollout, seed_offer
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import trusted
from tests.flow.etcd.signer.missed_kit import assert_caught_up, follows, rounds, until_phase
from tests.flow.growing import three_voters
from tests.flow.held import codes
from tests.flow.recovery.key_kit import stored
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    die,
    five,
    hint_of,
    join_all,
    key,
    machines,
    replace,
    run,
    three,
)
from tests.flow.threats.threats_kit import ask

pytestmark = pytest.mark.simulated_hours
world = given(three)

REPLACE_NOW = "mesh etcd replace-ca-now --confirm a"


def sleep_and_fetch(world, seconds):
    """While a command waits, b runs the pass that a new record has started."""
    world.net.clock.sleep(seconds)
    world.tend("b")


def sleep_and_tend(world, seconds):
    world.net.clock.sleep(seconds)
    world.tend("a")


def adopt_and_die(world, adopting, dead="a"):
    """These members follow the signer's newest record, and then the signer dies."""
    world.sync("a")
    for name in adopting:
        signer_record.follow(world.host(name))
    die(world, dead)


# --- rotate-ca


def test_a_rotation_uses_the_new_root_only_after_another_member_has_its_key(world):
    """b and c lose each copy before the signer asks for it."""
    run(world, "a", "mesh etcd rotate-ca start")
    for _ in range(4):
        world.sync("a")
        for name in "bc":
            world.tend(name)
        for name in "bc":
            shutil.rmtree(world.host(name).paths.recovery, ignore_errors=True)
        world.tend("a")
        world.kicks.clear()
    found = document(world, "a", "mesh etcd rotate-ca")[1]
    assert (found["phase"], found["signs"]) == ("distributing", 1)
    assert [row["for"] for row in found["waiting"]] == ["another member"]
    until_phase(world, "a", "switched")


# --- replace-ca-now


def test_the_key_recovers_the_new_root_if_the_signer_dies_after_replace_ca_now(world):
    world.net.nodes["a"].clock.sleep = partial(sleep_and_fetch, world)
    status, _, notes = typed(world, "a", REPLACE_NOW)
    assert status == 0
    assert not any(note.startswith("warning") for note in notes)
    assert codes(world, "a").count("recovery-outdated") == 0
    adopt_and_die(world, "b")
    join_all(world, replace(world, "b", "a"), "x")
    assert_caught_up(world, "bcx", "b")
    assert trusted(world, "c") == [2]


def test_replace_ca_now_waits_ten_seconds_and_warns_until_a_copy_exists(world):
    began = world.net.clock.monotonic()
    status, _, notes = typed(world, "a", REPLACE_NOW)
    assert status == 0
    assert rollout.COPY_SECONDS <= world.net.clock.monotonic() - began < rollout.COPY_SECONDS + 2
    assert trusted(world, "a") == [2]
    (warning,) = (note for note in notes if "warning" in note)
    hint = hint_of(world, "a", "recovery-outdated")
    assert command(warning, "mesh etcd tend") == command(hint, "mesh etcd tend")
    rounds(world, 1)
    run(world, "a", command(hint, "mesh etcd tend"))
    assert "recovery-outdated" not in codes(world, "a")


def test_members_that_do_not_answer_do_not_prolong_the_wait(world):
    world.net.partition("a", "bc")
    began = world.net.clock.now()
    run(world, "a", REPLACE_NOW)
    waited = files.load_signing_record(world.host("a")).time - began
    assert waited.total_seconds() <= rollout.COPY_SECONDS + 1


def test_a_pass_during_the_wait_keeps_the_new_key(world):
    run(world, "a", "mesh etcd signer move b")
    rounds(world)
    run(world, "b", "mesh etcd signer move a")  # a mesh with a signing record retires other keys
    rounds(world)
    world.net.nodes["a"].clock.sleep = partial(sleep_and_tend, world)
    run(world, "a", REPLACE_NOW)
    del world.net.nodes["a"].clock.sleep
    assert_caught_up(world, "abc", "a")


# --- no copy of the newest root


@arranged
def root_not_copied(scratch):
    world = three(scratch)
    run(world, "a", REPLACE_NOW)
    world.kicks.clear()
    return world


@cases("dead", {"the signer": "a", "most members": "ac"})
def test_replace_creates_a_new_root_if_no_member_has_the_newest_key(tmp_path, dead):
    world = root_not_copied(tmp_path)
    adopt_and_die(world, "b", dead)
    names, before = " ".join(dead), machines(world)
    plan = document(world, "b", f"mesh replace {names} --key {key(world)} --dry-run")[1]
    assert "make-root" in [step["action"] for step in plan["steps"]]
    assert machines(world) == before
    result = replace(world, "b", names)
    assert result["took_over_signing"]
    new = "xy"[: len(dead)]
    join_all(world, result, new)
    hosts = "bc"[: 3 - len(dead)] + new
    assert_caught_up(world, hosts, "b")
    assert_whole(world, hosts, "abc")
    run(world, "x", f"mesh recovery-key --check {key(world)}")


def test_a_survivor_that_is_behind_names_the_member_that_can_take_over(tmp_path):
    """c no longer accepts the new root from a, because a is removed."""
    world = root_not_copied(tmp_path)
    adopt_and_die(world, "b")
    run(world, "c", f"mesh remove a --key {key(world)} --confirm a")
    status, error = document(world, "c", f"mesh replace a --key {key(world)} --yes")
    assert (status, error["rule"]) == (3, "signer-newer")
    join_all(world, replace(world, error["remedy"].split()[-1], "a"), "x")
    assert_caught_up(world, "bcx", "b")


def test_a_member_that_alone_followed_the_dead_signer_s_last_root_follows_the_successor(tmp_path):
    world = five(tmp_path)
    world.net.partition("ae", "bcd")
    run(world, "a", REPLACE_NOW)
    world.timers("a", "e", seconds=7.0, rounds=2)
    assert trusted(world, "e") == [2]
    die(world, "ae")
    world.net.heal()
    result = replace(world, "b", "a")
    world.boot("e")
    join_all(world, result, "x")
    assert_caught_up(world, "bcdex", "b")


# --- a new signer, and a new recovery key


def test_the_old_signer_keeps_a_copy_of_the_files_that_it_hands_over(tmp_path):
    world = three_voters(tmp_path)
    run(world, "a", "mesh etcd signer move b")
    die(world, "b")
    replace(world, "c", "b")
    rounds(world)
    assert (follows(world, "a"), trusted(world, "a")) == ("c", [1])


@cases("replaces", {"the first key": False, "a replaced key": True})
def test_a_recovery_key_works_if_its_author_dies_after_sending_the_record(tmp_path, replaces):
    world = three_voters(tmp_path, has_key=replaces)
    file = world.net.nodes["a"].root / "new.key"
    recovery_key.create(world.host("a"), file, None, replace=replaces, old_key=None)
    adopt_and_die(world, "")
    join_all(world, replace(world, "b", "a", f"--key {file}"), "x")
    assert_caught_up(world, "bcx", "b")


def test_a_member_stores_a_limited_number_of_offered_seeds(world):
    for number in range(seed_offer.MAX_FILES):
        offer = seed_offer.Offer(seed=bytes([number]))
        ask(world, "c", "b", "recovery-seed", offer, seed_offer.Received)
        world.net.clock.sleep(1)
    assert len(stored(world, "b")) == seed_offer.MAX_FILES
    world.tend("b")
    assert len(stored(world, "b")) == 2
