"""`keel mesh replace` refuses as its dry run does, and a refusal changes no machine."""

from contextlib import ExitStack

import pytest

from keel.mesh.node import store
from keel.mesh.reconcile import sync
from tests.fakes import age as fake_age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.replace.replace_kit import (
    command,
    die,
    five,
    follow_next,
    key,
    member_names,
    refused,
    replace,
    signer_dead,
    three,
    tokens,
    two_dead,
    without_etcd,
)

pytestmark = pytest.mark.simulated_hours
world = given(signer_dead)


@pytest.mark.parametrize(
    ("names", "rule"),
    [
        ("b", "replace-self"),
        ("a b", "replace-self"),
        ("q", "member-unknown"),
        ("a~0000", "member-unknown"),
        ("a c", "replace-answers"),
    ],
)
def test_only_dead_members_can_be_named(world, names, rule):
    assert refused(world, "b", f"mesh replace {names} --key {key(world)}")["rule"] == rule


def test_a_member_that_only_another_survivor_reaches_is_not_dead(tmp_path):
    world = three(tmp_path)
    world.net.cut("a", "b")
    error = refused(world, "b", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-answers"
    assert error["summary"] == "cannot replace a: c can still reach a"


def test_another_key_is_refused(world, tmp_path):
    other = tmp_path / "other.key"
    other.write_bytes(fake_age.key_file(bytes(32)))
    assert refused(world, "b", f"mesh replace a --key {other}")["rule"] == "recovery-key-wrong"


@pytest.mark.parametrize(("dead", "rule"), [("a", "replace-no-signer"), ("c", "replace-no-right")])
def test_a_mesh_with_a_recovery_key_asks_for_that_key(tmp_path, dead, rule):
    world = three(tmp_path)
    die(world, dead)
    error = refused(world, "b", f"mesh replace {dead}")
    assert error["rule"] == rule
    assert command(error["remedy"], "mesh replace") == f"mesh replace {dead} --key FILE"


def test_a_reset_needs_every_offline_voter_to_be_named(tmp_path):
    world = two_dead(tmp_path)
    error = refused(world, "c", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "reset-silent"
    follow_next(world, "c", error)
    assert member_names(world, "c") == "c"


def test_a_new_signer_needs_most_of_the_other_members(tmp_path):
    """d and e have lost keel's channel, while their etcds still count for the quorum."""
    world = five(tmp_path)
    die(world, "a")
    world.net.shut |= {"d", "e"}
    error = refused(world, "b", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-too-few"
    assert error["remedy"].startswith("bring d and e online")


def test_a_long_tend_after_the_takeover_is_no_reason_to_stop(world, monkeypatch):
    host, synchronize, running = world.host("b"), sync.sync, ExitStack()

    def start_a_tend(*arguments):
        monkeypatch.undo()
        result = synchronize(*arguments)
        running.enter_context(store.between_passes(host))
        world.net.clock.after(100, running.close)
        return result

    monkeypatch.setattr(sync, "sync", start_a_tend)
    assert tokens(replace(world, "b", "a"))
    assert sync.sync is synchronize


def test_a_pending_network_change_comes_first(world):
    world.open_window("b", "c")
    assert refused(world, "b", f"mesh replace a --key {key(world)}")["rule"] == "window-open"


def test_there_must_be_room_for_the_invites(tmp_path):
    world = without_etcd(tmp_path, has_key=False)
    for _ in range(16):
        world.invite("b")
    world.settle()
    die(world, "c")
    assert refused(world, "b", "mesh replace c")["rule"] == "invite-too-many"


def test_a_survivor_that_has_just_booted_is_waited_for(world):
    world.host("c").paths.catching_up.touch()
    world.net.clock.after(45, world.settle)
    assert list(tokens(replace(world, "b", "a"))) == ["a"]


def test_a_survivor_that_fails_to_consent_stops_the_command(world):
    survivor = world.net.nodes["c"]
    survivor.effects.crash_on = lambda text: "replace.json" in text
    status, error = document(world, "b", f"mesh replace a --key {key(world)} --yes")
    assert (status, error["rule"]) == (3, "replace-no-consent")
    assert member_names(world, "b") == "abc"
    assert not world.host("b").paths.replace_consent.exists()


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("a --passphrase-file f", "--passphrase-file can only be used with --from"),
        (" ".join("abcdefghijklmnopq"), "at most 16 members"),
        ("''", "the value is blank"),
    ],
    ids=["a passphrase", "too many", "no name"],
)
def test_a_wrong_command_line_is_a_usage_error(fresh, arguments, problem):
    fresh.node("a")
    status, _, err = typed(fresh, "a", f"mesh replace {arguments}")
    assert status == 2
    assert problem in err[0]


def test_a_disk_without_room_for_the_reset_is_refused_before_any_change(tmp_path):
    world = two_dead(tmp_path)
    world.net.nodes["c"].machine.free = 1 << 20
    error = refused(world, "c", f"mesh replace a b --key {key(world)}")
    assert error["rule"] == "reset-no-room"
    assert error["next"][-1]["command"] == "keel mesh replace a b --key FILE"
