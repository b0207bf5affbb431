"""A join uses only those endpoints of its token that lie outside the mesh."""

from keel.record_types import replace


def test_an_endpoint_inside_the_mesh_is_never_given_to_wireguard(world):
    """Packets for such an endpoint would be routed into the tunnel that they are to carry."""
    world.mesh("a", spare="b", mode="cloud")
    token = world.invite("a")
    outside = token.endpoints[0]
    inside = replace(outside, host=token.address)
    wireguard = world.net.nodes["b"].wireguard
    set_peer, endpoints = wireguard.set_peer, set()

    def record_endpoint(interface, peer):
        endpoints.add(peer.endpoint)
        set_peer(interface, peer)

    wireguard.set_peer = record_endpoint
    world.join("b", replace(token, endpoints=(inside, outside)))
    assert endpoints == {outside}
