"""`keel mesh remove` on a member without the right to remove, and `keel mesh unblock`."""

import re

import pytest

from tests.cli.typed import Typed
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)
BLOCK = "mesh remove c"


def serving(world):
    world.etcd.settle()
    return "".join(name for name in "abc" if world.etcd.led(world.etcd.processes[name]))


def leader(world):
    return next(n for n, one in world.etcd.processes.items() if one.member == one.cluster.leader)


def roots(world):
    return {
        row["name"]: row["root"] for row in document(world, "b", "mesh trust list")[1]["members"]
    }


@pytest.mark.parametrize("leads", ["b", "c"])
def test_the_leadership_moves_to_a_voter_that_both_members_reach(world, leads):
    world.etcd.lead(leads)
    assert document(world, "b", BLOCK)[0] == 6
    assert (leader(world), serving(world)) == ("a", "abc")


def test_the_dry_run_shows_the_transfer(world):
    world.etcd.lead("c")
    step = document(world, "b", f"{BLOCK} --dry-run")[1]["steps"][0]
    assert (step["action"], step["subject"], leader(world)) == ("move-leader", "a", "c")


def test_a_leader_that_ignores_the_transfer_is_still_blocked(world):
    world.etcd.lead("c")
    world.etcd.stubborn = True
    assert document(world, "b", BLOCK)[0] == 6


def test_the_leadership_stays_without_a_voter_that_both_members_reach(world):
    world.etcd.lead("b")
    world.net.cut("a", "c")
    world.find_paths("a", "b", "c", seconds=120)
    assert document(world, "b", BLOCK)[0] == 6
    assert leader(world) == "b"


def test_a_terminal_is_asked_and_a_no_changes_nothing(world, monkeypatch):
    world.etcd.lead("c")
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    status, _, (error, remedy) = typed(world, "b", BLOCK)
    assert status == 3
    assert "the block of c was not confirmed" in error
    assert (leader(world), roots(world)["c"]) == ("c", "none")
    hint = re.findall("`keel (.*?)`", remedy)[-1]
    assert typed(world, "b", hint)[0] == 6


def test_json_on_a_terminal_asks_nothing(world, monkeypatch):
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    assert document(world, "b", BLOCK)[0] == 6


def test_a_yes_on_a_terminal_blocks(world, monkeypatch):
    world.etcd.lead("c")
    monkeypatch.setattr("sys.stdin", Typed("y\n"))
    assert typed(world, "b", BLOCK)[0] == 6
    assert (leader(world), roots(world)["c"]) == ("a", "blocked")


def test_a_member_with_the_right_is_not_asked(world, monkeypatch):
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    assert typed(world, "a", BLOCK)[1] == "Removed c from the mesh."


def test_the_hint_of_the_warning_unblocks_and_grants_no_trust(world):
    before = roots(world)
    document(world, "b", BLOCK)
    warnings = document(world, "b", "mesh status")[1]["warnings"]
    (remedy,) = (one["remedy"] for one in warnings if one["code"] == "member-blocked")
    hint = re.findall("`keel (.*?)`", remedy)[-1]
    assert document(world, "b", f"{hint} --dry-run")[0] == 0
    assert roots(world)["c"] == "blocked"
    assert document(world, "b", hint)[0] == 0
    world.settle()
    assert roots(world) == before
    assert world.loaded("c").address in world.peers("b")
    assert document(world, "b", hint)[1]["changed"] is False
