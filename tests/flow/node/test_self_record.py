"""What a node's next self record takes over from its last one."""

from keel.mesh.membership.key_pairs import wg_pair
from keel.mesh.node import self_record
from keel.values.record_types import replace
from keel.values.types import Secret
from tests.flow.arranged import given
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


def test_the_counter_grows_and_the_wireguard_key_keeps_its_date(world):
    """The date decides who keeps a key that two members claim."""
    host, spec, node = world.host("b"), world.spec("b"), world.loaded("b")
    last = node.me.self_record
    world.net.clock.sleep(60)

    same_key = self_record.due(host, spec, node, lived=last.lived + 1)
    assert same_key.counter == last.counter + 1
    assert same_key.wireguard_since == last.wireguard_since

    identity = replace(node.identity, wireguard=wg_pair(Secret(bytes(32))))
    new_key = self_record.due(host, spec, replace(node, identity=identity))
    assert new_key.wireguard_since == host.clock.now()
