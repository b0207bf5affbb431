"""The text, exit status and JSON of `keel mesh remove`, `keel network` and `keel spec apply`."""

import pytest

from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.pending_change_kit import edit, open_removal, over_ssh, three_members

world = given(three_members)


def test_a_removal_reports_its_result_and_the_unreachable_members(world):
    world.net.nodes["c"].power_off()
    # Only b responds, so the operator must confirm the removal.
    status, out, err = typed(world, "a", "mesh remove b")
    assert (status, out) == (4, "")
    assert err[0] == (
        "keel: the removal of b is waiting for your confirmation: no other member was reachable"
        " to test the change"
    )
    assert err[1].startswith("keel: hint: ")
    assert "`keel network confirm` within 120 seconds" in err[1]
    status, out, err = typed(world, "a", "network confirm")
    assert (status, out) == (0, "Removed b from the mesh.")
    assert err == [
        "keel: could not reach c. keel keeps trying to send the removal",
        "keel: hint: run `keel mesh leave` on b, which knows of its removal",
    ]


def test_a_removal_is_reported_in_json(world):
    address = world.loaded("b").address.compressed
    assert document(world, "a", "mesh remove b") == (
        0,
        {
            "schema": "keel.remove/1",
            "member": "b",
            "address": address,
            "means": "removal",
            "mesh_wide": True,
            "admitter": None,
            "told": ["c"],
            "not_told": [],
            "member_told": True,
            "etcd": None,
            "enforced": [],
            "not_yet": [],
            "next": [],
        },
    )
    again = typed(world, "a", "mesh remove b")
    assert again[:2] == (0, "Nothing to do: b is already removed from the mesh.")


def test_a_block_is_reported_with_the_ways_to_remove_the_member(tmp_path):
    world = three_members(tmp_path, has_key=False)
    status, out, err = typed(world, "b", "mesh remove c")
    assert (status, out) == (6, "Blocked c on this node only.")
    assert err[0] == "keel: c is still a member, because this node has no right to remove it"
    assert "`keel mesh unblock c`" in err[1]
    assert err[2].startswith("keel: hint: run `keel mesh recovery-key FILE` on a to add")
    assert err[2].endswith("Or run `keel mesh remove c` on a")
    again = typed(world, "b", "mesh remove c")
    assert again[:2] == (6, "Nothing to do: c is already blocked on this node.")
    blocked = document(world, "b", "mesh status")[1]["warnings"][0]
    assert "run `keel mesh remove c` on a." in blocked["remedy"]


def test_the_dry_run_of_a_block_names_the_member_with_the_right_to_remove(world):
    _, out, _ = typed(world, "b", "mesh remove c --dry-run")
    assert "this node has no right to remove c (a has)" in out


@cases(
    "off, expected",
    {
        "all reached": ((), ()),
        "one reached": (
            ("c",),
            ("keel: could not reach c. The other members will pass the removal on",),
        ),
        "none reached": (
            ("c", "a"),
            (
                "keel: could not reach a and c, so the mesh may still list b",
                "keel: hint: if `keel mesh status` on a member still lists b,"
                " run `keel mesh remove b --key FILE` on that member",
            ),
        ),
    },
)
def test_a_leave_names_the_members_that_it_could_not_reach(world, off, expected):
    for name in off:
        world.net.nodes[name].power_off()
    status, out, err = typed(world, "b", "mesh leave --yes")
    assert (status, out) == (0, "Removed b (this node) from the mesh.")
    assert err[0] == f"keel: this node's keys and state were moved to {world.host('b').paths.left}"
    assert tuple(err[1:]) == expected


def test_a_block_that_the_operator_confirms_also_exits_with_status_6(world):
    for name in "ac":
        world.net.nodes[name].power_off()
    assert typed(world, "b", "mesh remove c")[0] == 4
    assert typed(world, "b", "network confirm")[:2] == (6, "Blocked c on this node only.")


def remedy_for_block(world, name):
    warnings = document(world, name, "mesh status")[1]["warnings"]
    (remedy,) = (one["remedy"] for one in warnings if one["code"] == "member-blocked")
    return remedy


@pytest.mark.simulated_hours
def test_a_block_advises_a_recovery_key_if_the_inviter_has_left(tmp_path):
    world = three_members(tmp_path, has_key=False)
    for name in "de":
        world.admit(name, mode="cloud")
    typed(world, "a", "mesh leave --yes")
    world.settle()
    _, out, _ = typed(world, "b", "mesh remove c --dry-run")
    assert out.endswith("this node has no right to remove c")
    advice = "run `keel mesh recovery-key FILE` to add a recovery key. Then run `keel mesh remove c"
    assert typed(world, "b", "mesh remove c")[2][-1].startswith(f"keel: hint: {advice} --key")
    assert remedy_for_block(world, "b").startswith(f"if c is not needed, {advice} --key")


def test_apply_exits_with_status_4_until_the_operator_confirms(world):
    over_ssh(world, "a", world.loaded("b").address)
    edit(world, "a", "port: 51820", "port: 51999")
    status, found = document(world, "a", "spec apply")
    assert (status, found["schema"]) == (4, "keel.window/1")
    window = document(world, "a", "mesh status")[1]["window"]
    assert (window["change"], window["confirmed_by"]) == ("settings", "operator")
    assert document(world, "a", "network confirm")[1]["changed"] == ["network/port changed"]
    assert typed(world, "a", "spec apply")[:2] == (0, "Nothing to do.")
    assert document(world, "a", "mesh status")[1]["window"] is None


def test_apply_names_the_action_and_the_subject_of_each_change_in_json(world):
    edit(world, "a", "port: 51820", "port: 51999")
    (entry,) = document(world, "a", "spec apply")[1]["changed"]
    assert entry.startswith("change-network wireguard.port: ")


def test_apply_lists_its_changes_in_words(world):
    edit(world, "a", "port: 51820", "port: 51999")
    assert typed(world, "a", "spec apply")[1].splitlines() == [
        "Applied the spec. Completed steps:",
        "  - change the WireGuard port from 51820 to 51999",
    ]


@cases(
    "command, changed",
    {"confirm": ("confirm", "member/b removed"), "undo": ("undo", "the removal of b undone")},
)
def test_confirm_and_undo_report_their_change_in_json(world, command, changed):
    open_removal(world)
    assert document(world, "a", f"network {command}")[1]["changed"] == [changed]


def test_undo_says_what_it_undid(world):
    over_ssh(world, "a", world.loaded("b").address)
    typed(world, "a", "mesh remove b")
    assert typed(world, "a", "network undo")[:2] == (0, "Undid the removal of b.")
    again = typed(world, "a", "network undo")
    assert again[:2] == (0, "Nothing to do: no network change is pending.")
    status, found = document(world, "a", "network confirm")
    assert (status, found["rule"]) == (3, "window-none")
