"""The decisions of `keel mesh adopt` that simulated nodes do not reach."""

from ipaddress import ip_address, ip_interface, ip_network

from keel.mesh.lifecycle import adopt_plan
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports.links import Link
from keel.values.types import Endpoint
from tests.flow.lifecycle.adopt_kit import old_peer


def test_a_host_name_among_the_endpoints_follows_the_port():
    inner = Endpoint.parse("10.8.0.1:51821")
    entries = adopt_plan.endpoints(["Home.example.org:51820"], (), inner, old_port=51820)
    assert entries == ["Home.example.org:51821", "10.8.0.1:51821"]


def test_an_address_belongs_to_the_peer_with_the_longest_prefix():
    peers = [old_peer("10.8.0.0/24"), old_peer("10.8.0.3/32")]
    members = {"b": ["10.8.0.2"], "c": ["10.8.0.3"], "d": ["10.9.0.4", "fd08::4"]}
    addresses = {name: map(ip_address, texts) for name, texts in members.items()}
    assert [peer.members for peer in adopt_plan.old_peers(peers, addresses)] == [("b",), ("c",)]


def test_a_default_route_does_not_make_the_internet_part_of_the_old_interface():
    routes = tuple(map(ip_network, ("0.0.0.0/0", "128.0.0.0/1", "192.168.5.0/24")))
    addresses = (ip_interface("10.8.0.2/24"),)
    link = Link(name="wg0", kind="tun", up=True, mtu=1420, addresses=addresses, routes=routes)
    hosts = ("10.8.0.1", "192.168.5.5", "203.0.113.7")
    assert [adopt_plan.is_inside(link, ip_address(host)) for host in hosts] == [True, True, False]


def test_a_relayed_path_is_inside_if_the_path_to_its_relay_is():
    inside = Endpoint.parse("10.8.0.1:51821")
    paths = [
        MemberPath(member="a", kind=PathKind.DIRECT, endpoint=inside),
        MemberPath(member="b", kind=PathKind.DIRECT, endpoint=Endpoint.parse("203.0.113.2:1")),
        MemberPath(member="c", kind=PathKind.RELAYED, relay="a"),
        MemberPath(member="d", kind=PathKind.RELAYED, relay="b"),
        MemberPath(member="e", kind=PathKind.NONE),
    ]
    assert adopt_plan.members_inside(paths, {inside.host}) == {"a", "c"}
