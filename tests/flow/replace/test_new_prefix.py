"""b and c have global IPv6 addresses behind routers that admit only replies. The public a fails."""

from ipaddress import IPv6Address

import pytest

from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.held import codes, status_json
from tests.flow.lifecycle.stolen_kit import lock_out, replace_relay
from tests.flow.replace.relay_kit import (
    assert_recovered,
    begin,
    finish,
    join_successor,
    pass_time,
    reconnect,
    replace_line,
)
from tests.flow.replace.replace_kit import (
    command,
    die,
    hint_of,
    member_names,
    refused,
    replace,
    until_voters,
)
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours

NEW_ADDRESS = IPv6Address("2001:db8:77::2")


@arranged
def two_homes(scratch, has_lan=True):
    world = World(scratch)
    world.node("a")
    world.create("a")
    for name in "bc":
        machine = world.node(name, nat="firewall").machine
        machine.hosts = machine.hosts if has_lan else machine.hosts[:1]
        world.admit(name)
        pass_time(world)
    pass_time(world, 2)
    until_voters(world, "abc")
    world.host("a").etcd_at(LOCALHOST).put(b"early", b"kept")
    return world


def change_prefix(world):
    world.net.nodes["c"].move(NEW_ADDRESS)
    pass_time(world, 3)


def unreachable(world, name):
    return {one["name"]: one["unreachable"] for one in status_json(world.host(name))["members"]}


def test_the_hints_replace_only_the_dead_member(tmp_path):
    world = two_homes(tmp_path)
    die(world, "a")
    change_prefix(world)
    assert unreachable(world, "b") == {"a": False, "c": True}
    assert unreachable(world, "c") == {"a": False, "b": True}
    assert command(hint_of(world, "b", "member-down"), "mesh replace") == (
        "mesh replace a --key FILE"
    )
    reconnect(world, join_successor(world, "b", begin(world, "b")))
    finished = finish(world, "b")
    assert not finished["reset"]
    assert [one["command"] for one in finished["next"]] == ["keel mesh etcd signer move a"]
    assert_recovered(world, "bcx")


def test_the_successor_of_a_stolen_member_invites_the_member_that_has_moved(tmp_path):
    world = two_homes(tmp_path)
    world.net.cut("a", "c")
    change_prefix(world)
    replace_relay(world, lock_out(world, "b", "a"))
    assert member_names(world, "c") == "abc"


def test_a_home_without_its_link_does_not_call_two_servers_down(tmp_path):
    world = two_homes(tmp_path)
    world.admit("d")
    pass_time(world, 2)
    world.net.partition("b", "acd")
    pass_time(world, 3)
    assert "site-cut-off" in codes(world, "b")


def test_without_ipv4_the_refusal_names_the_way_to_the_new_prefix(tmp_path):
    """Nothing tells such machines from public servers."""
    world = two_homes(tmp_path, False)
    die(world, "a")
    change_prefix(world)
    error = refused(world, "b", replace_line(world).removesuffix(" --yes"))
    line = command(error["remedy"], "mesh sync")
    typed(world, "b", line.replace("ADDRESS", str(NEW_ADDRESS)).replace("PORT", "51820"))
    pass_time(world)
    assert not replace(world, "b", "a")["reset"]
    assert member_names(world, "c") == "bc"
