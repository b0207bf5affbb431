"""Status, doctor, alerts and the page when the only member with a public address is dead."""

import re

import pytest

from keel.cli.status import collect_status
from keel.mesh.monitoring.alerting import alert_watch
from keel.mesh.monitoring.observing import liveness_file
from keel.mesh.reach import address_book
from keel.mesh.reach.tolerance import LastPath
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.commands import typed
from tests.flow.held import status_json, warned
from tests.flow.monitoring.agreement_kit import assert_one_story, page_text
from tests.flow.network.paths_kit import one_public_member
from tests.flow.steady import expect
from tests.flow.threats.threats_kit import run

pytestmark = pytest.mark.simulated_hours

REPLACE_A = "keel mesh replace a --key FILE"


@arranged
def with_a_key(scratch):
    world = one_public_member(scratch)
    world.timers(seconds=0, rounds=4)
    return world


world = given(with_a_key)


def lose(world, name, *, seconds=60):
    """The survivors sample their counters once, as their syncs would."""
    world.net.nodes[name].power_off()
    for other in set("abcd") - {name}:
        host = world.host(other)
        liveness_file.update(host, host.wireguard.show("keel0"), {})
    world.find_paths(seconds=seconds)


def states(world, name):
    """The state of each silent member, as the text has it."""
    rows = collect_status(world.host(name)).overview
    return {row.name: row.state_text for row in rows if row.state != "up"}


def proposed(world, name):
    """The replacements in the hints of all warnings, including those that the text leaves out."""
    hints = " ".join(warning["remedy"] for warning in warned(world, name))
    return set(re.findall("`(keel mesh replace [^`]+)`", hints))


def test_every_survivor_has_the_one_next_step_to_replace_the_relay(world):
    lose(world, "a")
    expect("relay-down", collect_status(world.host("b")))
    assert states(world, "b") == {"a": "down", "c": "unreachable"}
    assert states(world, "c") == {"a": "down", "b": "unreachable", "d": "unreachable"}
    for name in "bcd":
        assert proposed(world, name) == {REPLACE_A}
        assert typed(world, name, "mesh status")[1].count("hint:") == 1
        assert typed(world, name, "mesh doctor")[1].startswith("Found 1 problem.")
        assert_one_story(world, name)


def remember_relay(world, name, *, to, relay):
    host, key = world.host(name), world.loaded(to).key
    path = LastPath(relayed=True, needs=(world.loaded(relay).key,))
    book = address_book.load(host)
    members = {**book.members, key: replace(book.of(key), last_path=path)}
    address_book.save(host, replace(book, members=members))


def test_the_public_member_is_down_even_if_it_last_responded_through_a_member_behind_nat(world):
    """After a has moved, b reaches a through d for a while. But b finds d only with a's help."""
    remember_relay(world, "b", to="a", relay="d")
    world.net.nodes["d"].power_off()
    lose(world, "a")
    assert states(world, "b") == {"a": "down", "c": "unreachable", "d": "unreachable"}
    assert proposed(world, "b") == {REPLACE_A}


def test_json_keeps_the_state_and_the_code_and_names_the_relay(world):
    lose(world, "a")
    found = status_json(world.host("b"))
    rows = [(m["name"], m["state"], m["unreachable"], m["last_relay"]) for m in found["members"]]
    assert rows == [("a", "down", False, None), ("c", "down", True, "a"), ("d", "up", False, None)]
    assert [(one["code"], one["caused_by"]) for one in found["warnings"]] == [
        ("member-down", None),
        ("member-down", "member-down"),
        ("etcd-no-quorum", "member-down"),
    ]


def test_the_step_is_the_same_while_the_members_are_only_suspect(world):
    lose(world, "a", seconds=20)
    assert states(world, "b") == {"a": "suspect", "c": "unreachable"}
    assert proposed(world, "b") == {REPLACE_A}
    assert_one_story(world, "b")


def test_the_step_is_the_same_after_a_reboot(world):
    lose(world, "a")
    world.off("c")
    world.boot("c")
    world.find_paths(seconds=60)
    assert states(world, "c") == {"a": "down", "b": "unreachable", "d": "unreachable"}
    assert proposed(world, "c") == {REPLACE_A}
    assert typed(world, "c", "mesh status")[1].count("hint:") == 1
    assert_one_story(world, "c")


def test_a_direct_path_through_nat_that_breaks_afterwards_is_no_death(world):
    lose(world, "a")
    collect_status(world.host("b"))
    world.net.cut("b", "d")
    world.find_paths(seconds=60)
    assert states(world, "b") == {"a": "down", "c": "unreachable", "d": "unreachable"}
    assert proposed(world, "b") == {REPLACE_A}


@pytest.mark.parametrize("name", "cd")
def test_a_member_behind_nat_is_down_while_the_relay_is_up(world, name):
    lose(world, name)
    assert states(world, "b") == {name: "down"}
    assert proposed(world, "b") == {f"keel mesh replace {name} --key FILE"}


def test_after_the_removal_of_the_relay_the_hint_names_only_its_replacement(world):
    lose(world, "a")
    run(world, "b", f"mesh remove a --key {world.recovery_key()} --without-quorum --confirm a")
    (about_c,) = (one for one in warned(world, "b") if one["code"] == "member-down")
    assert about_c["text"].endswith("through a, which was removed")
    assert proposed(world, "b") == {REPLACE_A}


def test_the_page_does_not_call_the_recovery_ready(world):
    assert "ready." in page_text(world, "b", collect_status(world.host("b")))
    lose(world, "a")
    assert "ready." not in page_text(world, "b", collect_status(world.host("b")))


def test_the_alert_names_the_relay(world):
    lose(world, "a")
    world.timers("b", seconds=400, rounds=2)
    alerts = {alert.subject: alert for alert in alert_watch.load_alerts(world.host("b")).open}
    assert alerts["c"].text == "c is unreachable: this node reached c through a, which is down"
    assert alerts["c"].remedy.endswith(f"`{REPLACE_A}`")
