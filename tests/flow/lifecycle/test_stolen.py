"""`keel mesh remove --stolen` in a mesh whose members reach each other directly."""

import errno

import pytest

from keel.mesh.membership.records import KeyRemoval
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.faults.full_disk import GROWS
from tests.flow.growing import days, voters
from tests.flow.held import crl
from tests.flow.lifecycle.stolen_kit import (
    assert_recovered,
    can_write,
    lock_out,
    replace_root,
    steps,
    stolen_line,
    succeed,
)
from tests.flow.replace.relay_kit import printed
from tests.flow.replace.replace_kit import (
    assert_whole,
    join_all,
    key,
    machines,
    member_names,
    three,
    three_and_a_local,
    without_etcd,
)
from tests.flow.threats.threats_kit import intermediate_of, is_peer

pytestmark = pytest.mark.simulated_hours

world = given(three)
with_local = given(three_and_a_local)
keyless = given(without_etcd, has_key=False)


def add_successor(world, result):
    at, line = printed(result, "mesh replace")
    join_all(world, succeed(world, at, f"{line} --yes"), "x")


def refused(world, at, line, rule):
    before = machines(world)
    status, error = document(world, at, line)
    assert (status, error.get("rule")) == (3, rule)
    assert machines(world) == before
    return error


def commands_if(error, case):
    return [one for one in error["next"] if [each["kind"] for each in one["only_if"]] == [case]]


def test_an_ordinary_voter_is_revoked_and_needs_no_new_root(world):
    result = lock_out(world, "b", "c")
    assert (result["told"], steps(result), voters(world)) == (["a"], [("b", "replace")], "ab")
    assert crl(world, "b").revokes(intermediate_of(world, "c"))
    assert not can_write(world, "c")
    add_successor(world, result)
    assert_whole(world, "abx", "abc")
    assert not root_advice(world, "b")


def root_advice(world, at, line="mesh status"):
    notes = document(world, at, line)[1]["advice"]
    return [note for note in notes if note["code"] == "root-key-exposed"]


def replace_signer(world):
    """Returns the name of the old a."""
    add_successor(world, lock_out(world, "b", "a"))
    world.timers(*"bcx", rounds=3)
    return f"a~{world.loaded('a').key[:4]}"


def test_the_advice_for_a_rented_signer_leads_through_a_rotation(world):
    old = replace_signer(world)

    def follow():
        (note,) = root_advice(world, "c")
        step = note["next"][1]
        assert step["only_if"] == [{"kind": "unerased", "members": [old]}]
        assert "as with a rented server" in note["remedy"]
        line = step["command"].removeprefix("keel ").removesuffix(" --follow")
        result = succeed(world, step["on"], line)
        world.timers(*"bcx", seconds=7.0, rounds=10)
        return result

    follow()
    assert follow()["phase"] == "switched"
    succeed(world, "b", "mesh etcd rotate-ca drop-old")
    world.timers(*"bcx", seconds=7.0, rounds=6)
    assert root_advice(world, "c") == []


def test_the_advice_for_a_new_root_follows_the_signer_and_ends_with_the_root(world):
    old = replace_signer(world)
    succeed(world, "b", "mesh etcd signer move c")
    world.timers(*"bcx", rounds=2)
    for at in "bcx":
        assert typed(world, at, "mesh status --check")[0] == 0
        for line in ("mesh status", "mesh doctor"):
            (note,) = root_advice(world, at, line)
            assert steps(note) == [("c", "replace-ca-now"), ("c", "rotate-ca")]
            assert note["next"][0]["only_if"] == [{"kind": "stolen", "members": [old]}]
    replace_root(world, note)
    assert_recovered(world, "bcx", "abc")
    assert not any(root_advice(world, at) for at in "bcx")


def test_a_member_without_etcd_also_advises_a_new_root(with_local):
    world = with_local
    old = replace_signer(world)
    world.timers(*"bcxl", rounds=2)
    assert steps(lock_out(world, "l", old)) == [("b", "replace-ca-now")]
    (note,) = root_advice(world, "l")
    replace_root(world, note)
    world.timers(*"bcxl", rounds=2)
    assert not root_advice(world, "l")
    assert not steps(lock_out(world, "l", old))


def test_the_advice_for_a_new_root_ends_after_a_week(world):
    replace_signer(world)
    days(world, 6)
    assert root_advice(world, "b")
    days(world, 1)
    assert not root_advice(world, "b")


def test_the_log_tells_the_old_machine_from_its_successor(world):
    old = replace_signer(world)
    events = {(one["node"], one["text"]) for one in succeed(world, "b", "mesh log")["events"]}
    assert events >= {
        ("a", f"{old} created the mesh"),
        ("b", f"{old} was removed with the recovery key"),
        ("b", "a joined"),
    }
    lines = {one["text"] for one in succeed(world, "b", "mesh log")["timeline"]}
    assert lines >= {"the old a created the mesh", "a joined, invited by b"}


def test_the_new_root_is_named_until_it_exists(world):
    result = lock_out(world, "b", "a")
    add_successor(world, result)
    world.timers(*"bcx", rounds=3)
    old = world.loaded("c").name_of(world.loaded("a").key)
    assert steps(lock_out(world, "c", old)) == [("b", "replace-ca-now")]
    replace_root(world, result)
    assert_recovered(world, "bcx", "abc")
    assert steps(lock_out(world, "c", old)) == []


def test_the_refusal_for_the_quorum_names_the_option_which_accepts_the_outage(world):
    world.off("b")
    error = refused(world, "a", f"mesh remove c --key {key(world)}", "removal-no-quorum")
    result = succeed(world, "a", commands_if(error, "stolen")[0]["command"])
    assert (result["not_told"], result["not_yet"][0]["for"]) == (["b"], "a quorum")
    world.timers("a", "c", rounds=3)
    assert not can_write(world, "c")
    assert crl(world, "a").revokes(intermediate_of(world, "c"))
    world.boot("b")
    world.timers(rounds=2)
    add_successor(world, result)
    assert_whole(world, "abx", "abc")


def test_the_data_survives_the_theft_of_one_of_two_voters(world):
    succeed(world, "a", "mesh remove c")
    world.timers("a", "b")
    world.etcd.write_logs()
    result = lock_out(world, "b", "a")
    world.timers("a", "b")
    add_successor(world, result)
    replace_root(world, result)
    world.timers(*"bx", rounds=4)
    assert world.host("b").etcd_at(world.loaded("b").address).get(b"early") == b"kept"
    assert can_write(world, "b")
    assert not can_write(world, "a")


@pytest.mark.parametrize("pending", "ac")
def test_a_pending_removal_neither_delays_nor_undoes_it(world, pending):
    world.net.nodes["b"].machine.sessions = (world.loaded(pending).address,)
    line = f"mesh remove {pending} --key {key(world)} --confirm {pending}"
    assert typed(world, "b", line)[0] == 4
    result = lock_out(world, "b", "c")
    assert not is_peer(world, "c", of="b")
    assert result["not_told"] == (["a"] if pending == "a" else [])
    assert world.host("b").paths.pending_change.exists() == (pending == "a")
    world.timers(rounds=4)
    assert member_names(world, "a") == member_names(world, "b") == "ab"
    assert not is_peer(world, "c", of="b")


def test_a_pending_change_of_the_settings_is_undone_alone(world):
    b = world.net.nodes["b"]
    b.machine.sessions = (world.loaded("a").address,)
    b.paths.spec.write_text(b.paths.spec.read_text().replace("51820", "51821"))
    assert typed(world, "b", "spec apply")[0] == 4
    lock_out(world, "b", "c")
    assert b.paths.pending_change.exists()
    succeed(world, "b", "network undo")
    assert not is_peer(world, "c", of="b")


def test_running_it_again_signs_nothing_and_spares_the_successor(world):
    result = lock_out(world, "b", "c")
    assert lock_out(world, "b", "c")["next"] == result["next"]
    add_successor(world, result)
    assert_whole(world, "abx", "abc")
    old, new = refused(world, "b", stolen_line(world, "c"), "member-ambiguous")["next"]
    succeed(world, "b", old["command"])
    assert len(world.loaded("b").roster.bodies(KeyRemoval)) == 1
    succeed(world, "b", new["command"])
    assert member_names(world, "a") == "ab"


def test_it_needs_the_key_and_the_name_of_another_member(world):
    line = f"mesh remove c --stolen --key {key(world)}"
    refused(world, "b", line, "name-not-typed")
    refused(world, "b", f"{line} --confirm a", "name-not-typed")
    refused(world, "b", stolen_line(world, "b"), "remove-self")
    refused(world, "b", stolen_line(world, "z"), "member-unknown")
    (hint,) = refused(world, "a", "mesh remove c --stolen", "stolen-needs-key")["next"]
    succeed(world, "a", hint["command"])
    key(world).write_bytes(age.key_file(b"other"))
    refused(world, "a", stolen_line(world, "b"), "recovery-key-wrong")


def test_a_mesh_without_a_key_adds_one_first(keyless):
    adding, removal = refused(keyless, "b", "mesh remove c --stolen", "stolen-needs-key")["next"]
    file = str(keyless.net.nodes[adding["on"]].root / "recovery.key")
    succeed(keyless, adding["on"], adding["command"].replace("FILE", file))
    assert succeed(keyless, "b", removal["command"].replace("FILE", file))["mesh_wide"]


@pytest.mark.parametrize("case", ["trusted", "lost", "stolen"])
def test_each_case_of_the_refusal_for_the_signer_removes_it(world, case):
    if case == "lost":
        world.off("a", seconds=120)
    for one in commands_if(refused(world, "b", "mesh remove a", "remove-holder"), case):
        line = one["command"].replace("NAME", "c") + (" --yes" if case == "lost" else "")
        succeed(world, "b" if one["on"] == "this node" else one["on"], line)
    assert member_names(world, "c") == "bc"


def test_a_full_disk_says_that_the_thief_has_access_and_names_another_member(world):
    world.net.nodes["b"].disk.refuse = lambda step: errno.ENOSPC if step.name in GROWS else None
    status, error = document(world, "b", stolen_line(world, "c"))
    assert (status, error["code"]) == (4, "disk-trouble")
    assert "c may still have access" in error["remedy"]
    (command,) = error["next"]
    assert command["on"] == "another member"
    succeed(world, "a", command["command"])
    assert not is_peer(world, "c", of="a")
    world.net.nodes["b"].disk.refuse = lambda _: None
    lock_out(world, "b", "c")
    assert not can_write(world, "c")
