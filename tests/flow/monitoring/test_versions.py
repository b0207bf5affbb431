"""What a member announces about its release."""

from keel.mesh.etcd.rotation import root_copy
from keel.mesh.membership.members import words_of
from tests.flow.arranged import given
from tests.flow.growing import three_voters
from tests.flow.threats.threats_kit import admit_key, keep

world = given(three_voters)


def test_a_member_announces_every_word_that_the_previous_release_looks_for(world):
    assert {"sockets.v1", "formation.v1", "data-copy.v1"} <= set(words_of(world.member("a", "c")))


def test_a_member_without_a_self_record_keeps_no_copy(world):
    keep(world, "a", [admit_key(world, "a", "x")])
    assert {member.name for member in root_copy.keepers(world.loaded("a"))} == {"b", "c"}
