"""Of two operators who replace the same member, one continues, and the other changes nothing."""

import itertools

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.membership.records import KeyRemoval
from keel.mesh.recovery.consent import CONSENT_SECONDS
from keel.mesh.replace import replace as replace_flow
from keel.results.errors import PeerError
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.held import warned
from tests.flow.replace.replace_kit import (
    command,
    die,
    join_all,
    key,
    member_names,
    refused,
    replace,
    run,
    signer_dead,
    tokens,
)

pytestmark = pytest.mark.simulated_hours
world = given(signer_dead)

OBJECTIONS = {"replace-busy", "replace-overtaken", "replace-elsewhere"}


def attempt(world, at):
    return document(world, at, f"mesh replace a --key {key(world)} --yes")


def interleaved(world, first, second, message):
    """Run the second operator's command just before that message of the first operator's command.
    Returns both results by node, or None if the first command has no such message."""
    results = {}
    sent = itertools.count()

    def before(effect):
        if effect.startswith("post ") and next(sent) == message:
            results[second] = attempt(world, second)
        return False

    world.net.nodes[first].effects.crash_on = before
    results[first] = attempt(world, first)
    return results if second in results else None


def interrupt_after_consent(world, at):
    node = world.net.nodes[at]
    node.effects.crash_on = lambda effect: effect.startswith("disk ") and "roster" in effect
    assert node.dies(lambda: attempt(world, at))
    node.new_life()
    assert all(world.host(name).paths.replace_consent.exists() for name in "bc")


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), ["bc", "cb"])
def test_at_each_message_only_one_operator_continues(tmp_path, first, second):
    winners = set()
    for message in itertools.count():
        world = signer_dead(tmp_path / str(message))
        results = interleaved(world, first, second, message)
        if results is None:
            break
        winner, loser = sorted(results, key=lambda name: results[name][0])
        assert (results[winner][0], results[loser][0]) == (0, 3), (message, results)
        assert results[loser][1]["rule"] in OBJECTIONS, (message, results)
        removals = world.loaded(loser).roster.bodies(KeyRemoval)
        assert [body.ed25519 for body in removals] == [world.loaded(winner).key]
        assert State(world.host(loser)).authority is None
        assert load_invites(world.host(loser)) == ()
        assert not any(world.host(name).paths.replace_consent.exists() for name in "bc")
        winners.add(winner)
    assert winners == {"b", "c"}


def test_an_operator_who_is_overtaken_after_the_check_is_refused(world):
    """The member with the higher key asks the other member before it gives its own consent."""
    second, first = sorted("bc", key=lambda name: world.loaded(name).key)
    node = world.net.nodes[first]
    said = len(node.console.said)
    overtaking = []

    def after_the_plan(effect):
        if len(node.console.said) > said and not overtaking:
            overtaking.append(second)
            replace(world, second, "a")
        return False

    node.effects.crash_on = after_the_plan
    status, error = attempt(world, first)
    assert (status, error["rule"]) == (3, "replace-overtaken")
    assert not any(world.host(name).paths.replace_consent.exists() for name in "bc")


def test_a_later_operator_is_sent_to_the_token_and_then_refused(world):
    result = replace(world, "b", "a")
    world.settle()
    error = refused(world, "c", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-elsewhere"
    assert run(world, "b", command(error["remedy"], "mesh replace")) == f"a: {tokens(result)['a']}"
    join_all(world, result, "x")
    world.timers(*"bcx")
    assert refused(world, "c", f"mesh replace a --key {key(world)}")["rule"] == "replace-answers"


def test_an_interrupted_command_keeps_the_consent_until_that_expires(world):
    interrupt_after_consent(world, "b")
    error = refused(world, "c", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-busy"
    assert "run it again on b." in error["remedy"]
    world.net.clock.sleep(CONSENT_SECONDS)
    assert list(tokens(replace(world, "c", "a"))) == ["a"]


def test_a_command_that_fails_on_another_member_blocks_nobody(world, monkeypatch):
    def fail(*_):
        raise PeerError("c", "unreachable", "no response")

    monkeypatch.setattr(replace_flow, "_carry_out", fail)
    assert attempt(world, "b")[0] != 0
    assert not any(world.host(name).paths.replace_consent.exists() for name in "bc")


def test_the_status_sends_the_operator_to_the_interrupted_command(world):
    interrupt_after_consent(world, "b")

    def place():
        warned(world, "c")
        world.find_paths(seconds=60)
        (down,) = (one for one in warned(world, "c") if one["code"] == "member-down")
        return down["next"][-1]["on"]

    assert place() == "b"
    world.net.clock.sleep(CONSENT_SECONDS)
    assert place() == "this node"


def test_the_consent_to_a_member_that_has_died_does_not_count(world):
    interrupt_after_consent(world, "b")
    die(world, "b")
    replace(world, "c", "a b")
    assert member_names(world, "c") == "c"
