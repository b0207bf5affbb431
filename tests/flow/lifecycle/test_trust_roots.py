"""Only a trust root that the operator added is published, and so can give a right to remove."""

from keel.mesh.lifecycle import trust
from keel.mesh.membership import trust_store
from tests.flow.arranged import given
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


def origins(world):
    return {row["name"]: row["root"] for row in trust.listing(world.host("b"))}


def change(world, name, *, add):
    return trust.change(world.host("b"), world.spec("b"), name, add=add).changed


def test_the_inviter_is_published_as_a_root_only_once_the_operator_adds_it(world):
    assert origins(world) == {"a": "joined", "c": "none"}
    assert world.loaded("b").me.roots == ()
    assert change(world, "a", add=True)
    assert origins(world) == {"a": "operator", "c": "none"}
    assert world.loaded("b").me.roots == (world.loaded("a").key,)
    assert not change(world, "a", add=True)


def test_a_dropped_root_may_ask_for_nothing(world):
    inviter = world.loaded("a").key
    assert trust_store.may_ask(world.loaded("b").trust, inviter)
    assert change(world, "a", add=False)
    assert not trust_store.may_ask(world.loaded("b").trust, inviter)
