"""A member may have missed any number of changes of the root, the signer and the cluster."""

import pytest

from keel.mesh.etcd.cluster import reset as cluster_reset, reset_record
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdstate import Reset, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import KINDS, RESET, SIGNING, ResetRecord
from keel.mesh.node import store
from keel.values.types import LOCALHOST, FormationId
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.etcd.rotation.rotation_kit import trusted
from tests.flow.etcd.signer.missed_kit import (
    assert_caught_up,
    follows,
    move,
    replace_root,
    reset,
    rotate,
    rounds,
)
from tests.flow.etcd.signer.record_kit import decide
from tests.flow.held import failed, warned
from tests.flow.replace.replace_kit import command, die, five, key, run, three, until_voters
from tests.flow.threats.threats_kit import keep

pytestmark = pytest.mark.simulated_hours
world = given(three)


def remove(world, at, name):
    run(world, at, f"mesh remove {name} --key {key(world)} --confirm {name}")
    rounds(world, 1)


# --- resets


@cases("resets", {"one reset": 1, "two resets": 2})
def test_members_that_missed_a_reset_and_a_new_root_join_the_new_cluster(world, resets):
    reset(world, "a", "bc")
    if resets == 2:
        world.boot("b")
        until_voters(world, "ab")
        reset(world, "a", "b")
    replace_root(world)
    for name in "bc":
        world.boot(name)
    assert_caught_up(world, "abc", "a")
    assert world.host("c").etcd_at(LOCALHOST).get(b"early") == b"kept"


def test_a_reset_that_is_signed_again_can_still_be_completed(world):
    reset(world, "a", "bc")
    host = world.host("a")
    begun = Reset(record=files.load_record(host), revision=1, keys=None)
    replace_root(world)
    host.save(host.paths.etcd_reset, begun)
    assert cluster_reset.is_in_progress(host, world.loaded("a"))


def test_a_replaced_root_cannot_end_the_cluster(world):
    stolen, node = State(world.host("a")).authority, world.loaded("c")
    replace_root(world)
    body = ResetRecord(mesh=node.mesh, ed25519=node.key, formation=FormationId("0" * 16), epoch=999)
    keep(world, "c", [seal_by_root(RESET, body, stolen, member=node.identity.signing)])
    assert_caught_up(world, "abc", "a")
    assert reset_record.newest(State(world.host("b"))) is None


# --- roots


def test_the_root_is_replaced_twice_while_a_member_is_off(world):
    die(world, "c")
    replace_root(world)
    replace_root(world)
    assert trusted(world, "b") == [3]
    world.boot("c")
    assert_caught_up(world, "abc", "a")


def test_a_member_that_waited_to_join_etcd_has_missed_two_rotations(world):
    """A rotation waits for the members of etcd, so only another member can miss all of it."""
    world.node("d")
    world.off("c")  # no learner is added while a voter is down
    world.admit("d")
    world.off("d")
    world.boot("c")
    until_voters(world, "abc")
    rotate(world)
    rotate(world)
    world.boot("d")
    assert_caught_up(world, "abcd", "a")


def test_a_member_that_returns_after_the_cluster_record_has_expired_gets_a_new_record(world):
    die(world, "c")
    replace_root(world)
    world.net.clock.leap(7200)
    world.boot("c")
    assert_caught_up(world, "abc", "a")


# --- signers


def test_a_former_signer_returns_after_a_new_root_and_another_move(world):
    move(world, "a", "b")
    die(world, "a")
    replace_root(world, "b")
    move(world, "b", "c")
    world.boot("a")
    assert_caught_up(world, "abc", "c")


def test_a_member_follows_a_root_whose_signer_was_removed(tmp_path):
    world = five(tmp_path)
    die(world, "e")
    move(world, "a", "b")
    replace_root(world, "b")
    move(world, "b", "c")
    remove(world, "d", "b")
    world.off("b")
    world.off("a")  # so that only the records can convince e
    world.boot("e")
    rounds(world)
    assert follows(world, "e") == "c"
    world.boot("a")
    assert_caught_up(world, "acde", "c")


def test_the_record_of_a_removed_signer_is_not_followed_and_hides_no_other_record(world):
    move(world, "a", "b")
    remove(world, "b", "a")
    decide(world, "b", 2, 2)
    genuine = files.load_signing_envelope(world.host("b"))
    epoch = files.load_signing_record(world.host("b")).epoch
    thief = world.loaded("a")
    stolen = files.load_generation(world.host("b"), 1)
    forged = signer_record.draft(world.host("c"), thief, stolen, roots=(stolen.certificate,))
    keep(world, "c", [forged])
    assert signer_record.find_newer(State(world.host("c"))) is None
    with store.locked_node(world.host("b")) as node:
        signer_record.decide(world.host("b"), node, signs=2, roots=(root_of(world, "b"),))
    later = files.load_signing_envelope(world.host("b"))
    assert files.load_signing_record(world.host("b")).epoch == epoch + 1
    keep(world, "c", [genuine, later])
    assert signer_record.find_newer(State(world.host("c"))) == later


def root_of(world, name):
    return State(world.host(name)).authority.certificate


@arranged
def records_dropped(scratch):
    """e is off, and knows a as the signer. No record of b with the first root is in the roster."""
    world = five(scratch)
    die(world, "e")
    move(world, "a", "b")
    replace_root(world, "b")
    for _ in range(KINDS[SIGNING].per_signer):
        decide(world, "b", 2, 2)
        signer_record.follow(world.host("b"))
    rounds(world)
    return world


def test_a_member_that_lacks_the_records_in_between_asks_its_signer(tmp_path):
    world = records_dropped(tmp_path)
    world.boot("e")
    assert_caught_up(world, "abcde", "b")


def test_the_member_that_removed_that_signer_with_the_key_answers_instead(tmp_path):
    world = records_dropped(tmp_path)
    remove(world, "c", "a")
    world.off("a")
    world.boot("e")
    assert_caught_up(world, "bcde", "b")


def test_without_a_guarantor_the_hint_names_the_signer_to_trust(tmp_path):
    world = records_dropped(tmp_path)
    run(world, "a", "mesh leave --yes")
    rounds(world, 1)
    world.boot("e")
    rounds(world)
    assert "signer-newer" in failed(world, "e")
    status, error = document(world, "e", f"mesh replace a --key {key(world)} --yes")
    assert (status, error["rule"]) == (3, "signer-newer")
    assert error["remedy"] in [warning["remedy"] for warning in warned(world, "e")]
    run(world, "e", command(error["remedy"], "mesh trust"))
    assert_caught_up(world, "bcde", "b")
