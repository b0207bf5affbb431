"""Which endpoints of its token a join uses."""

from keel.values.record_types import replace
from keel.values.types import Endpoint


def test_an_endpoint_inside_the_mesh_is_never_given_to_wireguard(world):
    """Packets for such an endpoint would be routed into the tunnel that they are to carry."""
    world.mesh("a", spare="b", mode="cloud")
    token = world.invite("a")
    outside = token.endpoints[0]
    inside = Endpoint(host=token.address, port=outside.port)
    wireguard = world.net.nodes["b"].wireguard
    set_peer, endpoints = wireguard.set_peer, set()

    def record_endpoint(interface, peer):
        endpoints.add(peer.endpoint)
        set_peer(interface, peer)

    wireguard.set_peer = record_endpoint
    world.join("b", replace(token, endpoints=(inside, outside)))
    assert endpoints - {None} == {outside}  # None keeps the current endpoint


def with_a_dead_first_endpoint(world):
    """Return a token whose second endpoint works. The inviter publishes both."""
    world.node("a", mode="cloud")
    world.node("b", mode="cloud")
    machine = world.net.nodes["a"].machine
    machine.hosts = (Endpoint.parse("198.51.100.9:1"), *machine.hosts)
    world.create("a")
    return world.invite("a")


def test_the_confirmation_goes_to_the_endpoint_that_answered_the_request(world):
    token = with_a_dead_first_endpoint(world)
    world.join("b", token)
    assert world.member("a", "b") is not None
    assert not any("keel mesh accept" in line for line in world.net.nodes["b"].console.said)


def test_a_join_that_continues_after_a_reboot_remembers_the_endpoint_that_answered(world):
    token = with_a_dead_first_endpoint(world)
    b = world.net.nodes["b"]
    b.effects.crash_on = lambda effect: "genesis" in effect
    assert b.dies(lambda: world.join("b", token))
    world.boot("b")
    world.join("b", token)
    assert world.member("a", "b") is not None
