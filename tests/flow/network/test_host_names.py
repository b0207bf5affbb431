"""Host names as endpoints: who resolves them, when, and what a failed lookup leaves."""

from ipaddress import IPv4Address

import pytest

from keel.mesh.node import net_settings
from keel.mesh.reach.endpoints import direct_endpoints
from keel.places.unit_names import RESOLVE_UNIT
from keel.results.errors import DeadlinePassed, Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.host_names_kit import ENDPOINT, NAME, founder_with_a_name, publish, use_name
from tests.flow.network.pending_change_kit import edit

NEW = "203.0.113.77"


world = given(founder_with_a_name)


def tried_by_b(world):
    endpoints = direct_endpoints(world.host("b"), world.loaded("b"))[world.loaded("a").key]
    return [str(endpoint.host) for endpoint in endpoints]


def sync_starts_lookup(world, name="b"):
    effects = world.net.nodes[name].effects.done
    effects.clear()
    world.sync(name)
    return any(RESOLVE_UNIT in effect for effect in effects)


def test_another_member_resolves_the_name_and_tries_its_address(world):
    publish(world, NEW, "2001:db8::77")
    status, output, _ = typed(world, "b", "mesh resolve")
    assert status == Exit.DONE
    assert output.splitlines()[1].split() == ["a", ENDPOINT, f"{NEW},2001:db8::77"]
    assert {NEW, "2001:db8::77"} <= set(tried_by_b(world))


def test_tokens_and_records_have_the_current_address(world):
    world.net.nodes["a"].move(IPv4Address(NEW))
    publish(world, NEW)
    assert list(map(str, world.invite("a").endpoints)) == [f"{NEW}:51820"]
    world.sync("a")
    assert list(map(str, world.member("b", "a").endpoints)) == [f"{NEW}:51820"]


def test_an_invite_says_that_the_own_name_is_not_usable(world):
    publish(world, "127.0.1.1")
    world.invite("a")
    assert "resolves to 127.0.1.1" in world.net.nodes["a"].console.said[-1]


def test_a_joining_node_publishes_the_address_of_its_name(world):
    publish(world, NEW)
    use_name(world, "c")
    world.admit("c", "b")
    world.sync("a")
    assert list(map(str, world.member("a", "c").endpoints)) == [f"{NEW}:51820"]


def test_a_lookup_starts_every_five_minutes_and_while_the_member_is_silent(world):
    assert not sync_starts_lookup(world)
    assert RESOLVE_UNIT not in typed(world, "b", "mesh sync --dry-run")[1]
    world.net.clock.sleep(300)
    assert RESOLVE_UNIT in typed(world, "b", "mesh sync --dry-run")[1]
    assert sync_starts_lookup(world)
    typed(world, "b", "mesh resolve")
    world.net.cut("a", "b")
    assert sync_starts_lookup(world)


def test_a_changed_name_is_applied_like_an_address_and_resolved_at_once(world):
    edit(world, "a", NAME, "new.example.org")
    difference = {"name": "wireguard.endpoints", "now": ENDPOINT, "wanted": "new.example.org:51820"}
    assert difference in document(world, "a", "diff")[1]["differences"]
    assert not sync_starts_lookup(world), "the name is not in force yet"
    assert typed(world, "a", "spec apply")[0] == Exit.DONE
    assert sync_starts_lookup(world)


def test_a_mesh_without_names_starts_no_lookup(world):
    edit(world, "a", f"'{ENDPOINT}'", "")
    typed(world, "a", "spec apply")
    assert net_settings.load(world.host("a")).host_names is None
    world.net.clock.sleep(300)
    assert not sync_starts_lookup(world)
    assert typed(world, "b", "mesh resolve")[1].startswith("Nothing to do")


def test_a_masked_resolver_does_not_stop_the_sync(world):
    world.host("b").units.stop(RESOLVE_UNIT)
    world.net.nodes["b"].units.unit(RESOLVE_UNIT).masked = True
    world.net.clock.sleep(300)
    assert typed(world, "b", "mesh sync")[0] == Exit.DONE
    assert any(RESOLVE_UNIT in line for line in world.net.nodes["b"].console.said)


def time_out(call):
    raise DeadlinePassed("getent", "an answer")


@pytest.mark.parametrize(
    "answer", [b"", b"\xff\nfe80::1%eth0 RAW\n", b"127.0.1.1 RAW\n", b"245.0.16.2 RAW\n", time_out]
)
def test_a_failed_or_unusable_answer_keeps_the_last_address(world, answer):
    publish(world, NEW)
    typed(world, "b", "mesh resolve")
    world.net.nodes["b"].proc.answers["getent", "ahosts", NAME] = answer
    status, result = document(world, "b", "mesh resolve")
    assert status == Exit.INCOMPLETE
    assert result["names"][0]["endpoints"] == [f"{NEW}:51820"]
    assert NEW in tried_by_b(world)


def test_an_address_inside_the_mesh_is_ignored_and_the_number_is_limited(world):
    many = [f"203.0.113.{number}" for number in range(100, 120)]
    publish(world, str(world.loaded("a").address), *many)
    (name,) = document(world, "b", "mesh resolve")[1]["names"]
    assert name["endpoints"] == [f"{address}:51820" for address in many[:4]]


def test_another_order_of_the_addresses_changes_nothing(world):
    publish(world, NEW, "203.0.113.78")
    assert document(world, "a", "mesh resolve")[1]["changed"] == [f"host-name/{ENDPOINT} changed"]
    publish(world, "203.0.113.78", NEW)
    assert document(world, "a", "mesh resolve")[1]["changed"] == []


def test_only_a_slow_lookup_reports_progress(world):
    node = world.net.nodes["b"]
    node.console.waited.clear()
    typed(world, "b", "mesh resolve")
    assert node.console.waited == []
    node.proc.answers["getent", "ahosts", NAME] = time_out
    typed(world, "b", "mesh resolve")
    assert node.console.waited == ["Resolving host names: waiting for a name server"]


def test_a_dry_run_looks_nothing_up_and_a_damaged_file_is_replaced(world):
    node = world.net.nodes["b"]
    node.paths.resolved_names.write_bytes(b"{")
    node.proc.calls.clear()
    assert f"look up {ENDPOINT}" in typed(world, "b", "mesh resolve --dry-run")[1]
    assert node.proc.calls == []
    assert sync_starts_lookup(world)
    assert typed(world, "b", "mesh resolve")[0] == Exit.DONE
    assert not sync_starts_lookup(world)


def test_status_and_doctor_name_the_failed_lookup_that_cuts_a_member_off(world):
    publish(world)
    for name in "ab":
        typed(world, name, "mesh resolve")
    assert document(world, "b", "mesh status")[1]["warnings"] == []
    world.net.cut("a", "b")
    world.timers(rounds=2)
    for line, field in (("mesh status", "warnings"), ("mesh doctor", "findings")):
        found = {one["code"]: one for one in document(world, "b", line)[1][field]}
        assert f"{NAME}: the name has no address" in found["host-name-unresolved"]["text"]
        assert found["member-down"]["caused_by"] == "host-name-unresolved"
        assert "keel mesh replace" not in typed(world, "b", line)[1]
    assert "host name of a does not resolve" in typed(world, "a", "mesh status")[1]
    publish(world, NEW)
    typed(world, "b", "mesh resolve")
    assert "host-name-unresolved" not in typed(world, "b", "mesh status")[1]
