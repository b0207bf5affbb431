"""`keel mesh etcd compare` when one of the two members does not respond."""

from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)


def test_the_error_names_the_member_that_is_unreachable(world):
    world.net.partition("ac", "b")
    status, error = document(world, "a", "mesh etcd compare b")
    assert status == 4
    assert "cannot read the keys of b: " in str(error)
