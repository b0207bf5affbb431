"""The hints after a refused join name commands that work in that state."""

from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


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
