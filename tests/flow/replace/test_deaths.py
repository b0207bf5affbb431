"""With the recovery key, one command on a survivor replaces whichever machines have died."""

import pytest

from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.values.types import LOCALHOST
from tests.flow.etcd.rotation import rotation_kit
from tests.flow.held import crl
from tests.flow.replace.replace_kit import (
    assert_whole,
    die,
    five,
    join,
    join_all,
    key,
    living,
    member_names,
    refused,
    replace,
    run,
    signer_dead,
    signer_replaced,
    three,
    three_and_a_local,
    tokens,
    two_dead,
    until_voters,
    without_etcd,
)
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours


def export_credentials(world, at, name):
    """Create credentials for a program on another machine, and return their certificate."""
    directory = world.net.nodes[at].root / name
    run(world, at, f"mesh etcd credentials {name} --out {directory}")
    world.settle()
    return certs.parse_pem_certificates((directory / "cert.pem").read_bytes(), most=2)[0]


def test_the_founder_and_signer_is_replaced_under_the_same_root(tmp_path):
    roots = files.load_roots(three(tmp_path / "before").host("b"))
    world = signer_replaced(tmp_path / "after")
    assert_whole(world, "bcx", "abc")
    assert files.load_roots(world.host("x")) == roots
    assert "The signer is b," in run(world, "x", "mesh etcd signer")
    assert len(world.etcd.births()) == 1


def test_the_new_machine_has_the_old_name_whatever_its_host_is_called(tmp_path):
    world = signer_replaced(tmp_path)
    assert world.loaded("x").name == "a"
    assert world.loaded("x").address != world.loaded("a").address
    assert "this node is a at " in run(world, "x", "mesh status --long")


def test_a_member_that_another_member_invited_is_replaced(tmp_path):
    world = World(tmp_path)
    world.mesh("ab")
    world.admit("c", "b")
    world.rest(*"abc")
    world.host("a").etcd_at(LOCALHOST).put(b"early", b"kept")
    die(world, "c")
    result = replace(world, "a", "c")
    assert (result["took_over_signing"], result["reset"], result["not_yet"]) == (False, False, [])
    join_all(world, result, "x")
    assert_whole(world, "abx", "abc")


def test_two_of_three_are_replaced_after_a_root_rotation(tmp_path):
    world = three(tmp_path)
    rotation_kit.start(world)
    rotation_kit.until(world, RotationPhase.SWITCHED)
    rotation_kit.drop_old(world)
    rotation_kit.until(world, RotationPhase.IDLE)
    world.timers(*"abc", seconds=7.0)
    die(world, "ab")
    result = replace(world, "c", "a b")
    assert (result["took_over_signing"], result["reset"], result["not_yet"]) == (True, True, [])
    join_all(world, result, "xy")
    assert_whole(world, "cxy", "abc")
    assert [rotation_kit.trusted(world, host) for host in "cxy"] == [[2]] * 3


def test_three_of_five_are_replaced_on_the_survivor_with_the_newest_log(tmp_path):
    world = five(tmp_path)
    die(world, "abc", d=1)
    error = refused(world, "d", f"mesh replace a b c --key {key(world)}")
    assert (error["rule"], error["remedy"]) == (
        "reset-not-newest",
        "run `keel mesh replace a b c --key FILE` on e",
    )
    join_all(world, replace(world, "e", "a b c"), "xyz")
    assert_whole(world, "dexyz", "abcde")


def test_a_signer_that_survives_signs_the_reset_of_another_survivor(tmp_path):
    world = five(tmp_path)
    die(world, "cde", a=1)
    result = replace(world, "b", "c d e")
    assert (result["took_over_signing"], result["reset"], result["not_yet"]) == (False, True, [])
    until_voters(world, "ab")


def test_all_three_are_replaced_in_turn_and_then_two_at_once(tmp_path):
    world = signer_replaced(tmp_path)
    die(world, "b")
    join_all(world, replace(world, "c", "b"), "y")
    assert_whole(world, "cxy", "abc")
    die(world, "c")
    join_all(world, replace(world, "x", "c"), "z")
    assert_whole(world, "xyz", "abc")
    die(world, "xy")
    join_all(world, replace(world, "z", "a b"), "vw")
    assert_whole(world, "vwz", "abc")


def test_only_the_certificates_of_the_dead_are_revoked(tmp_path):
    """All of these certificates are younger than the recovery key."""
    world = three(tmp_path)
    lost = [export_credentials(world, "a", "laptop"), export_credentials(world, "b", "backup")]
    lost += [files.load_intermediate(world.host(name))[1].certificate for name in "ab"]
    kept = [export_credentials(world, "c", "patroni")]
    kept += [files.load_intermediate(world.host("c"))[1].certificate]
    world.timers(*"abc", seconds=7.0)
    die(world, "ab")
    plan = run(world, "c", f"mesh replace a b --key {key(world)} --dry-run")
    assert [line.strip() for line in plan.splitlines() if " etcd credentials " in line] == [
        "on the new a: keel mesh etcd credentials laptop OPTIONS",
        "on the new b: keel mesh etcd credentials backup OPTIONS",
    ]
    replace(world, "c", "a b")
    world.settle()
    assert [crl(world, "c").revokes(one) for one in lost] == [True] * 4
    assert [crl(world, "c").revokes(one) for one in kept] == [False] * 2


def test_a_signer_that_survives_lists_and_revokes_the_credentials(tmp_path):
    world = three(tmp_path)
    lost = export_credentials(world, "c", "laptop")
    die(world, "c")
    replace(world, "b", "c")
    said = "\n".join(world.net.nodes["b"].console.said)
    assert "on the new c: keel mesh etcd credentials laptop" in said
    assert "replace the root" not in said
    assert crl(world, "a").revokes(lost)


def test_the_plan_says_when_the_copy_of_the_signers_files_is_not_the_newest(tmp_path):
    world = three(tmp_path)
    export_credentials(world, "a", "laptop")
    world.net.lose("request", target="a", source="c", count=1000)
    world.net.lose("request", target="a", source="b", count=1000)
    run(world, "a", f"mesh etcd credentials other --out {world.net.nodes['a'].root / 'other'}")
    world.timers("a", seconds=7.0)
    die(world, "a")
    plan = run(world, "b", f"mesh replace a --key {key(world)} --dry-run")
    assert "Later certificates of the dead members cannot be revoked." in plan


def test_dead_machines_that_are_switched_on_again_reach_no_member(tmp_path):
    world = two_dead(tmp_path)
    join_all(world, replace(world, "c", "a b"), "xy")
    until_voters(world, "cxy")
    world.net.exchanges.clear()
    for name in "ab":
        world.boot(name)
    world.timers(*"abcxy", seconds=7.0, rounds=2)
    attempts = [one for one in world.net.exchanges if one.source in "ab" and one.target in "cxy"]
    assert {one.outcome for one in attempts} == {"unreachable"}
    die(world, "ab")
    assert_whole(world, "cxy", "abc")


def test_a_member_that_was_offline_learns_of_the_replacement_later(tmp_path):
    world = five(tmp_path)
    die(world, "ae")
    join_all(world, replace(world, "b", "a"), "x")
    world.boot("e")
    assert_whole(world, "bcdex", "abcde")


def test_a_signer_that_was_removed_earlier_is_taken_over_too(tmp_path):
    world = signer_dead(tmp_path)
    run(world, "c", f"mesh remove a --key {key(world)} --confirm a")
    world.settle()
    die(world, "b")
    result = replace(world, "c", "b")
    assert (result["took_over_signing"], result["reset"]) == (True, True)
    until_voters(world, "c")


def test_a_signer_that_has_just_moved_is_not_taken_over(tmp_path):
    """No tend has run on c since the move."""
    world = three(tmp_path)
    run(world, "a", "mesh etcd signer move b")
    die(world, "a")
    assert not replace(world, "c", "a")["took_over_signing"]
    assert "The signer is b," in run(world, "c", "mesh etcd signer")


def test_a_local_member_replaces_a_voter(tmp_path):
    world = three_and_a_local(tmp_path)
    die(world, "c")
    join_all(world, replace(world, "l", "c"), "x")
    assert_whole(world, "abx", "abcl")


def test_a_local_member_is_replaced_without_a_step_in_etcd(tmp_path):
    world = three_and_a_local(tmp_path)
    die(world, "l")
    assert "etcd" not in run(world, "b", f"mesh replace l --key {key(world)} --dry-run")
    join(world, "x", tokens(replace(world, "b", "l"))["l"], mode="local")
    assert_whole(world, "abc", "abcl")


@pytest.mark.parametrize("dead", ["a", "bc"], ids=["the signer", "the quorum"])
def test_a_local_member_names_the_voter_that_can_repair_etcd(tmp_path, dead):
    world = three_and_a_local(tmp_path)
    die(world, dead)
    error = refused(world, "l", f"mesh replace {' '.join(dead)} --key {key(world)}")
    assert error["rule"] == "replace-not-in-cluster"
    voter = error["next"][0]["on"]
    assert list(tokens(replace(world, voter, " ".join(dead)))) == [*dead]
    assert member_names(world, "l") == "".join(living(world))


def test_a_local_member_that_survives_alone_keeps_the_mesh(tmp_path):
    world = three_and_a_local(tmp_path)
    die(world, "abc")
    result = replace(world, "l", "a b c")
    assert (result["took_over_signing"], result["reset"]) == (False, False)
    join(world, "x", tokens(result)["a"])
    assert member_names(world, "x") == "al"


def test_the_founder_of_a_mesh_without_etcd_is_replaced(tmp_path):
    world = without_etcd(tmp_path)
    die(world, "a")
    assert "etcd" not in run(world, "c", f"mesh replace a --key {key(world)} --dry-run")
    join(world, "x", tokens(replace(world, "c", "a"))["a"], mode="cloud")
    world.timers(*"bcx")
    assert [member_names(world, host) for host in "bcx"] == ["abc"] * 3
    assert [world.loaded(host).address in world.peers("b") for host in "ax"] == [False, True]


@pytest.mark.parametrize(("dead", "resets"), [("c", False), ("b c", True)])
def test_only_a_plan_with_a_reset_has_the_caution_for_patroni(tmp_path, dead, resets):
    world = three(tmp_path)
    die(world, dead.split())
    plan = run(world, "a", f"mesh replace {dead} --key {key(world)} --dry-run")
    assert ("Patroni" in plan) == resets
