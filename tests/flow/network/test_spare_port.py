"""When a member tries a spare source port. The scenario nat_stale shows what the rules do."""

import re

from keel.mesh.reach import spare_port
from keel.mesh.reach.path_policy import Track
from keel.ports import Completed
from keel.values.types import Endpoint
from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.network.paths_kit import mesh_behind_nat, paths, sync_all


def two_homes(scratch):
    world = mesh_behind_nat(scratch, "masquerade", "ad", "bc")
    sync_all(world)
    return world


world = given(two_homes)


def loads(world, name):
    calls = world.net.nodes[name].proc.calls
    return [call.stdin.decode() for call in calls if b"table ip keel" in call.stdin]


def test_a_cut_off_member_tries_new_ports_at_the_public_members_and_then_cleans_up(world):
    world.net.partition("b", "acd")
    world.find_paths("b", seconds=120)
    assert loads(world, "b") == []
    world.find_paths("b", seconds=90)
    first, second = loads(world, "b")
    assert first != second
    assert set(re.findall(r"(\S+) \. 51820", first)) == {"203.0.113.1", "203.0.113.2"}
    world.net.heal()
    world.find_paths("b", seconds=300)
    assert loads(world, "b")[2:] == []
    world.find_paths("b", seconds=120)
    assert loads(world, "b")[2:] == [spare_port.DELETE_TABLE]


def test_the_loss_of_one_public_member_starts_no_trial_on_either_side(world):
    world.net.partition("a", "bcd")
    world.find_paths("a", "b", seconds=160)
    assert loads(world, "a") == loads(world, "b") == []


def test_a_kernel_without_nat_is_logged_once_and_the_search_continues(world):
    b = world.net.nodes["b"]
    b.proc.answers["nft",] = Completed(returncode=1, stdout=b"", stderr=b"Error: not supported")
    world.net.partition("b", "acd")
    world.find_paths("b", seconds=210)
    assert sum("Error: not supported" in line for line in b.console.said) == 1
    world.net.heal()
    world.find_paths()
    assert paths(world, "a", "b") == "direct"


@cases("source", {"in the local network": "192.168.1.5:1", "over IPv6": "[2001:db8::5]:1"})
def test_a_neighbor_with_a_forwarded_port_proves_nothing_about_the_router(source):
    lost, forwarded = Endpoint.parse("203.0.113.1:1"), Endpoint.parse("203.0.113.2:1")
    silent = Track(heard_at=lost, quiet_checks=spare_port.SILENT_CHECKS)
    neighbor = Track(heard_at=Endpoint.parse(source))
    assert spare_port.lost_endpoints([(silent, [lost]), (neighbor, [forwarded])]) == (lost,)
