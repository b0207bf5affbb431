"""`keel mesh accept`: an inviter behind NAT connects to the new node."""

import re
from datetime import timedelta
from ipaddress import IPv4Address

import pytest

from keel.mesh import etcd_hooks
from keel.mesh.invite.files import load_invite, save_invite
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.invite.token import parse_token
from keel.mesh.lifecycle import joiner
from keel.mesh.wireguard import tunnel
from keel.results.errors import Exit, PeerError
from keel.values.record_types import replace
from keel.values.types import Endpoint
from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import document, typed
from tests.flow.lifecycle.accept_kit import (
    B_ENDPOINT,
    accept_during_join,
    accept_line,
    founder_behind_nat,
    join_line,
)
from tests.raises import raises
from tests.simulation.clones import plug_card

world = given(founder_behind_nat)

NOBODY = "198.51.100.9:51820"


def invite(world):
    return load_invite(world.host("a"), world.tokens["b"].invite)


def temporary_peer(world):
    key = tunnel.temporary_peer(world.loaded("a"), invite(world)).key
    return world.net.nodes["a"].wireguard.devices["keel0"].peers[key]


def printed_command(world):
    (advice,) = world.net.nodes["b"].console.said
    return re.search(r"^    keel (mesh accept .*)$", advice, flags=re.MULTILINE)[1]


def attended_join(world):
    host, spec, token = world.host("b"), world.spec("b"), world.tokens["b"]
    steps = etcd_hooks.JoinSteps(host, spec, token)
    return joiner.join(host, spec, token, steps, discard=False, attended=True)


def press_control_c():
    raise KeyboardInterrupt


def start_accept(world, line):
    """Type the line on a, and stop the waiting after a second."""
    world.net.clock.after(1, press_control_c)
    status, _, err = typed(world, "a", line)
    assert status == 130
    assert "keeps connecting" in err[-1]


# --- the new node


def test_a_join_without_a_response_prints_the_command_and_names_it_again_in_its_error(world):
    status, found = document(world, "b", join_line(world))
    assert (status, found["rule"]) == (Exit.INCOMPLETE, "no-answer")
    assert printed_command(world) == accept_line(world)
    assert f"`keel {accept_line(world)}`" in found["remedy"]
    (advice,) = world.net.nodes["b"].console.said
    assert "no public address" not in advice
    assert max(map(len, advice.splitlines())) <= 80


@pytest.mark.simulated_hours
def test_a_person_gets_ten_minutes_and_a_script_gets_one(world):
    with raises(PeerError, "no-answer") as script:
        world.join("b", world.tokens["b"])
    with raises(PeerError, "no-answer") as person:
        attended_join(world)
    assert re.search(r"within 6\d s", script.value.summary())
    assert re.search(r"within 62\d s", person.value.summary())


def test_the_printed_command_completes_the_running_join_and_the_mesh_survives_reboots(world):
    world.net.clock.after(200, lambda: start_accept(world, printed_command(world)))
    attended_join(world)
    world.settle()
    assert world.agree("ab")
    for name in "ab":
        world.boot(name)
        world.settle()
        assert world.net.connected(world.net.nodes["b"], world.loaded("a").address)


def test_the_join_keeps_the_address_from_which_the_inviter_has_connected(world):
    """The token's private address must not replace the address of the inviter's NAT."""
    world.net.shut.add("a")
    world.net.clock.after(100, lambda: start_accept(world, accept_line(world)))
    with raises(PeerError, "no-answer") as caught:
        attended_join(world)
    assert "a firewall on the inviter" in caught.value.remedy()
    assert re.search(r"within 1[67]\d s", caught.value.summary())
    assert "at 203.0.113.1:40000 " in world.net.nodes["b"].console.waited[-1]


# --- the inviter


def test_accept_waits_for_the_join_and_has_nothing_to_do_afterwards(world):
    accepted, joined = accept_during_join(world, accept_line(world))
    assert accepted == (Exit.DONE, "Added b to the mesh.", [])
    assert joined[:2] == (Exit.DONE, "Joined the mesh as b.")
    assert temporary_peer(world).wanted.keepalive_seconds == 0
    before = disks(world)
    assert document(world, "a", accept_line(world, NOBODY)) == (
        Exit.DONE,
        {"schema": "keel.accept/1", "invite": world.tokens["b"].invite, "node": "b"},
    )
    assert typed(world, "a", accept_line(world))[1].startswith("Nothing to do: b has already")
    assert disks(world) == before


def test_accept_tries_the_endpoints_in_turn(world):
    accepted, _ = accept_during_join(world, accept_line(world, NOBODY, B_ENDPOINT), after=15)
    assert accepted[0] == Exit.DONE
    assert invite(world).connect_to == Endpoint.parse(B_ENDPOINT)


def test_a_second_accept_corrects_a_mistyped_address(world):
    status, found = document(world, "a", accept_line(world, NOBODY))
    assert (status, found["rule"]) == (Exit.INCOMPLETE, "no-answer")
    assert NOBODY in found["summary"]
    assert accept_during_join(world, accept_line(world))[0][0] == Exit.DONE


def test_the_inviter_still_connects_after_its_reboot(world):
    start_accept(world, accept_line(world))
    world.boot("a")
    world.settle()
    world.join("b", world.tokens["b"])
    assert world.member("a", "b") is not None


def test_accept_reaches_a_node_that_has_claimed_the_invite_and_then_moved(world):
    start_accept(world, accept_line(world))
    b = world.net.nodes["b"]
    plug_card(b, "52:54:00:00:00:0b")  # Without a card, another address means another machine.
    b.effects.crash_on = lambda effect: effect.startswith("enable ")
    assert b.dies(lambda: world.join("b", world.tokens["b"]))
    b.move(IPv4Address("203.0.113.77"))
    world.boot("b")
    accepted, _ = accept_during_join(world, accept_line(world, "203.0.113.77:51820"))
    assert accepted[1] == "Added b to the mesh."


def test_accept_never_redirects_the_peer_of_a_member_that_has_claimed_an_invite(world):
    accept_during_join(world, accept_line(world))
    claim = invite(world).claim
    world.tokens["b"] = world.invite("a")
    save_invite(world.host("a"), replace(invite(world), phase=InvitePhase.CLAIMED, claim=claim))
    a = world.net.nodes["a"]
    a.new_life()
    start_accept(world, accept_line(world, NOBODY))
    assert temporary_peer(world).endpoint == Endpoint.parse(NOBODY)
    assert not [effect for effect in a.effects.done if claim.wireguard in effect]


def test_the_inviter_stops_connecting_when_the_invite_expires(world):
    start_accept(world, accept_line(world))
    assert temporary_peer(world).wanted.keepalive_seconds == 10
    world.net.clock.leap(timedelta(hours=24).total_seconds())
    world.sync("a")
    assert temporary_peer(world).wanted.keepalive_seconds == 0


def test_a_join_that_is_refused_leaves_accept_with_a_hint_to_its_output(world):
    world.net.nodes["b"].clock.wrong_by = timedelta(hours=1)
    (status, _, err), joined = accept_during_join(world, accept_line(world, B_ENDPOINT, NOBODY))
    assert "the clocks differ" in joined[2][0]
    assert status == Exit.INCOMPLETE
    assert "WireGuard responded" in err[0]
    assert invite(world).connect_to == Endpoint.parse(B_ENDPOINT)


def test_cancelling_the_invite_ends_the_waiting(world):
    cancel = f"mesh invite --cancel {world.tokens['b'].invite}"
    world.net.clock.after(5, lambda: typed(world, "a", cancel))
    assert document(world, "a", accept_line(world))[1]["rule"] == "invite-lapsed"
    assert "was cancelled" in typed(world, "a", accept_line(world))[2][0]


def test_an_expired_invite_is_refused(world):
    world.net.clock.leap(timedelta(hours=24).total_seconds())
    status, found = document(world, "a", accept_line(world))
    assert (status, found["rule"]) == (Exit.REFUSED, "invite-closed")
    assert found["summary"].endswith("has expired")


@cases(
    "arguments, status, text",
    {
        "unknown invite": (f"zz {B_ENDPOINT}", Exit.REFUSED, "no invite whose ID starts with zz"),
        "loopback": ("{id} 127.0.0.1:51820", Exit.REFUSED, "cannot be reached at 127.0.0.1"),
        "relay address": ("{id} 245.0.0.1:51820", Exit.REFUSED, "cannot be reached"),
        "inside the mesh": ("{id} [{overlay}]:51820", Exit.REFUSED, "cannot be reached"),
        "no port": ("{id} 203.0.113.2", Exit.USAGE, "expected ADDRESS:PORT"),
        "placeholder": ("{id} ADDRESS:51820", Exit.USAGE, "is not an IP address"),
        "unknown name": ("{id} b.example.org:51820", Exit.REFUSED, "cannot resolve b.example.org"),
        "name in the mesh": ("{id} b.keel:51820", Exit.USAGE, "from outside the mesh"),
        "no endpoint": ("{id}", Exit.USAGE, "ADDRESS:PORT"),
    },
)
def test_bad_arguments_change_nothing(world, arguments, status, text):
    token = world.tokens["b"]
    before = disks(world)
    line = f"mesh accept {arguments.format(id=token.invite, overlay=token.address)}"
    found, _, err = typed(world, "a", line)
    assert found == status
    assert text in err[0]
    assert disks(world) == before


def test_a_dry_run_shows_the_steps_and_changes_nothing(world):
    before = disks(world)
    _, plan = document(world, "a", f"{accept_line(world)} --dry-run")
    assert [step["action"] for step in plan["steps"]] == ["connect", "wait"]
    assert B_ENDPOINT in plan["steps"][0]["why"]
    assert disks(world) == before
    assert temporary_peer(world).endpoint is None


# --- `invite` on a node with private addresses


def test_invite_explains_a_token_with_only_private_addresses(world):
    meaning, fallback, alternative = typed(world, "a", "mesh invite")[2][2:]
    assert "only private addresses of this node (192.168.0.1)" in meaning
    assert "`keel mesh accept`" in fallback
    assert "network.wireguard.endpoints" in alternative


def test_invite_names_the_members_with_a_public_address_and_is_silent_on_those(world):
    accept_during_join(world, accept_line(world))
    world.settle()
    assert "a member with a public address (b)" in typed(world, "a", "mesh invite")[2][-1]
    assert len(typed(world, "b", "mesh invite")[2]) == 2


@pytest.mark.simulated_hours
def test_a_token_from_replace_is_accepted_in_the_same_way(world):
    accept_during_join(world, accept_line(world))
    world.settle()
    world.off("b", seconds=120)
    status, out, err = typed(world, "a", "mesh replace b --yes")
    assert status == Exit.DONE
    assert any("only private addresses" in note for note in err)
    world.node("x", mode="cloud")
    token = parse_token(out.removeprefix("b: "))
    world.net.clock.after(5, lambda: world.join("x", token))
    line = f"mesh accept {token.invite[:8]} 203.0.113.3:51820"
    assert typed(world, "a", line)[1] == "Added b to the mesh."


def test_a_host_name_is_resolved_and_a_name_without_an_address_is_skipped(world):
    node = world.net.nodes["a"]
    node.proc.answers["getent", "ahosts", "b.example.org"] = b"203.0.113.2 DGRAM\n"
    line = accept_line(world, "gone.example.org:51820", "b.example.org:51820")
    assert B_ENDPOINT in str(typed(world, "a", f"{line} --dry-run"))
    accepted, joined = accept_during_join(world, line)
    assert (accepted[0], joined[0]) == (Exit.DONE, Exit.DONE)
    assert "cannot resolve gone.example.org" in str((accepted, node.console.said))
