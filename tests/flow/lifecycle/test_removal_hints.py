"""The hints after a block, a vote or a refused join name commands that work in that state."""

from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


def test_a_single_vote_does_not_claim_that_the_member_stays(world):
    status, out, err = typed(world, "b", "mesh remove --vote a")
    assert (status, out) == (0, "Voted to remove a, and blocked a on this node.")
    assert err == [
        "keel: 1 of 3 votes counted so far, 2 are needed",
        "keel: sent the vote to c",
        "keel: a is removed from the mesh as soon as the votes reach a majority",
        "keel: hint: run `keel mesh remove a --vote` on more members",
    ]
    assert typed(world, "c", "mesh remove --vote a")[:2] == (0, "Removed a from the mesh.")


def test_no_vote_is_advised_if_too_few_members_are_left(world):
    typed(world, "a", "mesh leave --yes")
    world.timers()
    typed(world, "b", "mesh remove c")
    hint = typed(world, "b", "network confirm")[2][-1]
    assert "Too few members are left" in hint
    assert "--vote" not in hint


def test_the_hint_for_a_lost_member_that_responds_does_more_than_block_it(world):
    _, refusal = document(world, "b", "mesh remove --lost c --confirm c")
    assert refusal["rule"] == "lost-answers"
    assert "`keel mesh remove c --vote`" in refusal["remedy"]


def test_a_new_node_with_a_removed_key_joins_by_following_the_hint(world):
    world.node("d", mode="cloud")
    path = world.scratch() / "token"
    _, invite = document(world, "a", "mesh invite")
    path.write_text(invite["token"])
    world.net.lose("reply", source="d", target="a", count=100)
    assert document(world, "d", f"mesh join --token-file {path}")[1]["rule"] == "no-answer"
    world.net.losses.clear()
    typed(world, "a", f"mesh invite --cancel {invite['invite']}")
    path.write_text(typed(world, "a", "mesh invite")[1])

    _, refusal = document(world, "d", f"mesh join --token-file {path}")
    assert refusal["rule"] == "join-key-removed"
    assert "`keel mesh join --discard-pending`" in refusal["remedy"]
    assert typed(world, "d", "mesh join --discard-pending")[0] == 0
    assert typed(world, "d", f"mesh join --token-file {path}")[:2] == (0, "Joined the mesh as d.")
