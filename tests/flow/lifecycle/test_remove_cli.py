"""`keel mesh remove`, `keel network` and `keel spec apply` as typed: text, status, JSON."""

from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.pending_change_kit import edit, over_ssh, three_members

world = given(three_members)


def test_a_removal_says_what_it_did_and_who_knows(world):
    world.net.nodes["c"].power_off()
    # nobody but b answered, so only the operator confirms it
    status, out, err = typed(world, "a", "mesh remove b")
    assert (status, out) == (4, "")
    assert err[0] == (
        "keel: the removal of b waits for your confirmation: no member answered just before"
    )
    assert err[1].startswith("keel: hint: `keel network confirm` within 120 s")
    status, out, err = typed(world, "a", "network confirm")
    assert (status, out) == (0, "member/b removed")
    assert err == ["keel: not reached, learn it before they listen to it: c"]


def test_a_removal_in_json(world):
    address = world.loaded("b").address.compressed
    assert document(world, "a", "mesh remove b") == (
        0,
        {
            "schema": "keel.remove/1",
            "member": "b",
            "address": address,
            "means": "removal",
            "mesh_wide": True,
            "votes": None,
            "admitter": None,
            "told": ["c"],
            "not_told": [],
            "etcd": None,
            "enforced": [],
            "not_yet": [],
        },
    )
    assert typed(world, "a", "mesh remove b")[:2] == (0, "already so")


def test_a_block_says_that_it_is_one_and_what_removes_for_all(world):
    status, out, err = typed(world, "b", "mesh remove c")
    assert (status, out) == (6, "member/c blocked here")
    assert err[0] == "keel: c is blocked on this node alone and stays a member"
    assert err[1].startswith(
        "keel: hint: for all: `keel mesh remove c` on a, which admitted it, or"
    )
    assert "`keel mesh remove --vote c`" in err[1]
    assert typed(world, "b", "mesh remove c")[:2] == (6, "already so")
    blocked = document(world, "b", "mesh status")[1]["warnings"][0]
    assert blocked["remedy"].startswith("`keel mesh remove c` on a, which admitted it, or")


def test_the_dry_run_of_a_block_says_who_may_do_more(world):
    _, out, _ = typed(world, "b", "mesh remove c --dry-run")
    assert "this node may not remove it for all; a may" in out


@cases(
    "off, expected",
    {
        "all heard it": ((), ()),
        "one heard it": (("c",), ("keel: not reached, learn it from the others: c",)),
        "nobody heard it": (
            ("c", "a"),
            (
                "keel: nobody was reached of a, c: whichever of them still lists this node takes it"
                " out with `keel mesh remove b`",
            ),
        ),
    },
)
def test_who_leaves_is_told_from_whom_the_others_hear_it(world, off, expected):
    for name in off:
        world.net.nodes[name].power_off()
    address = world.loaded("b").address
    status, out, err = typed(world, "b", "mesh leave --yes")
    assert (status, out) == (0, f"member/{address} left")
    assert err[0].startswith("keel: its keys and state are kept below")
    assert tuple(err[1:]) == expected


def test_a_block_that_the_operator_confirms_is_one_as_well(world):
    for name in "ac":
        world.net.nodes[name].power_off()
    assert typed(world, "b", "mesh remove c")[0] == 4
    assert typed(world, "b", "network confirm")[:2] == (6, "member/c blocked here")


def test_with_the_admitter_gone_votes_alone_remove_for_all(world):
    typed(world, "a", "mesh leave --yes")
    world.timers()
    _, out, _ = typed(world, "b", "mesh remove c --dry-run")
    assert out.endswith("this node may not remove it for all")
    typed(world, "b", "mesh remove c")
    err = typed(world, "b", "network confirm")[2]
    assert err[-1].startswith("keel: hint: for all: `keel mesh remove --vote c` on more than half")
    warned = document(world, "b", "mesh status")[1]["warnings"]
    remedies = [one["remedy"] for one in warned if one["code"] == "member-blocked"]
    assert remedies[0].startswith("`keel mesh remove --vote c` on more than half")


def test_a_vote_prints_how_many_of_how_many(world):
    status, out, err = typed(world, "b", "mesh remove --vote c")
    assert (status, out) == (0, "member/c blocked here, and voted on")
    assert err[0] == "keel: 1 of 3 voted, 2 are needed"
    assert err[1] == "keel: told a"


def test_a_lost_member_has_to_be_typed_twice(world):
    world.net.nodes["c"].power_off()
    status, found = document(world, "b", "mesh remove --lost c")
    assert (status, found["rule"]) == (3, "name-not-typed")
    status, out, _ = typed(world, "b", "mesh remove --lost c --confirm c")
    assert (status, out) == (0, "member/c blocked here, and voted on")


def test_apply_that_waits_for_the_operator_says_so_and_goes_on_after(world):
    over_ssh(world, "a", world.loaded("b").address)
    edit(world, "a", "port: 51820", "port: 51999")
    status, found = document(world, "a", "spec apply")
    assert (status, found["schema"]) == (4, "keel.window/1")
    window = document(world, "a", "mesh status")[1]["window"]
    assert (window["change"], window["confirmed_by"], window["stage"]) == (
        "settings",
        "operator",
        "armed",
    )
    assert document(world, "a", "network confirm")[1]["changed"] == ["network/port changed"]
    assert typed(world, "a", "spec apply")[:2] == (0, "already so")
    assert document(world, "a", "mesh status")[1]["window"] is None


def test_undo_says_what_it_undid(world):
    over_ssh(world, "a", world.loaded("b").address)
    typed(world, "a", "mesh remove b")
    assert typed(world, "a", "network undo")[:2] == (0, "the removal of b undone")
    assert typed(world, "a", "network undo")[:2] == (0, "no change to the network waits")
    status, found = document(world, "a", "network confirm")
    assert (status, found["rule"]) == (3, "window-none")
