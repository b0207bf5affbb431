"""etcd 3.5.16 keeps a promoted voter as a learner in its database's bucket `members`."""

from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged, given
from tests.flow.growing import grow, the_cluster, three_voters


@arranged
def two_promoted_voters(scratch):
    world = three_voters(scratch)
    for name in "de":
        world.join(name, world.invite("a"))
    grow(world, *"abcde")
    world.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    world.etcd.write_logs()
    return world


five = given(two_promoted_voters)


def test_the_data_of_every_member_lists_the_promoted_voters(five):
    for name in "abcde":
        host = five.host(name)
        assert host.paths.etcd_database.read_bytes().count(b'"isLearner":true') == 2
        assert set(host.overlay.data_progress().voters) == set(the_cluster(five).members)
