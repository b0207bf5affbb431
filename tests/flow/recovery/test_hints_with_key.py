"""In a mesh with a recovery key, the hint of a refusal works on a member that invited nobody."""

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.recovery.key_kit import key_file, keyed_cluster, type_first
from tests.flow.threats.threats_kit import run

pytestmark = pytest.mark.simulated_hours

world = given(keyed_cluster)


def hint_of(world, name, line, rule):
    _, answer = document(world, name, line)
    assert answer["rule"] == rule
    return answer["remedy"]


def is_member(world, name):
    return name in {member.name for member in world.loaded("b").view.members}


def test_defrag_names_the_removal_of_a_dead_member(world):
    world.off("c")
    _, refusal = document(world, "b", "mesh etcd defrag")
    assert refusal["rule"] == "space-unhealthy"
    (removal,) = refusal["next"]
    assert removal["only_if"] == [{"kind": "lost", "members": ["c"]}]
    type_first(world, "b", f"`{removal['command']}`", "mesh remove")
    assert not is_member(world, "c")


def test_a_rotation_names_the_removal_of_a_dead_member(world):
    run(world, "a", "mesh etcd signer move b")
    world.timers()
    world.off("c")
    hint = hint_of(world, "b", "mesh etcd rotate-ca start", "rotation-unhealthy")
    type_first(world, "b", hint, "mesh remove")
    assert not is_member(world, "c")


def test_a_command_that_needs_the_removed_signer_names_its_replacement(world):
    world.off("a")
    world.timers("b", "c")
    run(world, "b", f"mesh remove a --key {key_file(world)} --confirm a")
    hint = hint_of(world, "b", "mesh etcd renew", "signer-lost")
    type_first(world, "b", hint.replace("FILE", "FILE --dry-run"), "mesh replace")


def test_a_leave_that_reaches_nobody_names_the_removal(world):
    world.admit("x", mode="local")
    world.timers()
    for name in "abc":
        world.off(name)
    hint = typed(world, "x", "mesh leave --yes")[2][-1]
    for name in "abc":
        world.boot(name)
    world.timers(*"abc")
    assert is_member(world, "x")
    type_first(world, "b", hint, "mesh remove")
    assert not is_member(world, "x")
