"""The hints of `keel mesh replace` never lead in a circle, or to a machine's own replacement."""

import pytest

from tests.flow.commands import document, typed
from tests.flow.replace.relay_kit import (
    begin,
    finish,
    printed,
    reconnect,
    replace_line,
    successor_joined,
)
from tests.flow.replace.replace_kit import (
    command,
    die,
    follow_next,
    key,
    member_names,
    refused,
    replace,
    run,
    signer_dead,
    signer_replaced,
    three_and_a_local,
    tokens,
    with_key,
)

pytestmark = pytest.mark.simulated_hours


def test_an_interrupted_command_that_cannot_continue_lets_another_member_finish(tmp_path):
    world = three_and_a_local(tmp_path)
    die(world, "b")
    node = world.net.nodes["l"]
    node.effects.crash_on = lambda effect: effect.startswith("disk ") and "roster" in effect
    assert node.dies(lambda: replace(world, "l", "b"))
    node.new_life()
    die(world, "c")
    line = replace_line(world, "b c")
    assert document(world, "a", line)[1]["rule"] == "replace-busy"
    error = document(world, "l", line)[1]
    assert error["rule"] == "replace-not-in-cluster"
    follow_next(world, "l", error)
    assert member_names(world, "a") == "al"


def test_the_token_of_a_member_that_cannot_continue_is_cancelled_by_the_hint(tmp_path):
    world = three_and_a_local(tmp_path)
    die(world, "b")
    replace(world, "l", "b")
    die(world, "c")
    hint = document(world, "a", replace_line(world, "b c"))[1]["remedy"]
    assert document(world, "l", command(hint, "mesh replace"))[0] == 3
    run(world, "l", command(hint, "mesh invite --cancel"))
    assert list(tokens(replace(world, "a", "b c"))) == ["b", "c"]


def test_a_new_relay_is_led_to_the_replacement_of_its_predecessor(tmp_path):
    world = successor_joined(tmp_path)
    own = world.loaded("x").name
    error = refused(world, "x", f"mesh replace a --key {key(world)}")
    line = with_key(world, command(error["remedy"], "mesh replace"))
    begun = begin(world, "x", f"{line} --yes")
    assert not any(own in one["command"] for one in begun["next"])
    assert printed(begun, "mesh join")[0] == "c"
    reconnect(world, world.tokens)
    follow_next(world, "x", refused(world, "x", line))
    assert member_names(world, "x") == "abc"


def test_a_new_machine_that_names_itself_is_given_the_name_of_its_predecessor(tmp_path):
    world = signer_replaced(tmp_path)
    error = refused(world, "x", "mesh replace a")
    line = command(error["remedy"], "mesh replace")
    assert line == f"mesh replace a~{world.loaded('a').key[:4]}"
    assert run(world, "x", line) == "Nothing to do."


def test_the_command_for_a_member_that_never_reconnects_is_spelled_out(tmp_path):
    world = successor_joined(tmp_path)
    die(world, "c")
    hint = typed(world, "b", replace_line(world))[2][-1]
    finish(world, "b", f"{with_key(world, command(hint, 'mesh replace'))} --yes")
    assert member_names(world, "b") == "ab"


def test_recover_names_the_replacement_of_a_signer_that_does_not_respond(tmp_path):
    world = signer_dead(tmp_path)
    world.host("c").units.stop("etcd.service")
    (step,) = document(world, "c", "mesh etcd recover")[1]["next"]
    assert step["command"] == "keel mesh replace a --key FILE"
    assert step["only_if"] == [{"kind": "lost", "members": ["a"]}]
