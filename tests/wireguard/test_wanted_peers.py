"""No two peers share a key or an address: a member goes before a joiner and an invite."""

from keel.mesh.membership import members
from keel.mesh.membership.key_pairs import wg_pair
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.node.store import Identity, Node
from keel.mesh.wireguard import tunnel
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Secret
from tests import channelkit
from tests.cases import cases
from tests.factories_mesh import Mesh, hashed, pair, wg

MESH = Mesh()
ROSTER = MESH.roster(MESH.admission("f", "a"))
FOUNDER = Node(
    identity=Identity(signing=pair("f"), wireguard=wg_pair(Secret(hashed("wg", "f")))),
    roster=ROSTER,
    view=members.view(ROSTER),
    trust=TrustStore(),
)


@cases(
    "key, address, is_peer",
    {
        "its own key and address": (wg("b"), MESH.address("b"), True),
        "a member's key": (wg("a"), MESH.address("b"), False),
        "a member's address": (wg("b"), MESH.address("a"), False),
        "this node's key": (wg("f"), MESH.address("b"), False),
    },
)
def test_a_joiner_takes_no_key_and_no_address_from_a_member(key, address, is_peer):
    claim = replace(channelkit.claim(), wireguard=key, address=address)
    invite = replace(channelkit.claimed(), claim=claim)
    peers = list(tunnel.wanted_peers(Spec(), FOUNDER, (invite,), channelkit.NOW))
    peers.remove(tunnel.temporary_peer(FOUNDER, invite))
    expected = [(wg("a"), MESH.address("a"))]
    if is_peer:
        expected.append((key, address))
    assert [(peer.key, peer.allowed) for peer in peers] == expected
