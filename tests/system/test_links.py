"""The netlink adapter on this machine's loopback. The scenario `adopt` runs it on WireGuard."""

import io
import socket
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from pyroute2.netlink.rtnl.rtmsg import rtmsg

from keel.entrypoints.composition_root import compose
from keel.system.links import NetlinkLinks, destination


def test_the_loopback_has_its_address_and_a_missing_interface_is_none():
    links = compose(verbose=False, stderr=io.StringIO()).links()
    loopback = links.link("lo")
    assert (loopback.kind, loopback.up) == ("", True)
    assert IPv4Interface("127.0.0.1/8") in loopback.addresses
    assert links.link("no-such-interface-of-any-length") is None
    assert links.interfaces()["lo"] == {}


def test_the_kernel_chooses_the_interface_for_an_address():
    assert NetlinkLinks().interface_for(IPv4Address("127.0.0.1")) == "lo"


def test_the_ipv4_routes_include_other_tables_than_the_main_one():
    assert (IPv4Network("127.0.0.0/8"), "lo") in NetlinkLinks().ipv4_routes()


def test_a_bound_port_is_in_use():
    with socket.socket(type=socket.SOCK_DGRAM) as bound:
        bound.bind(("127.0.0.1", 0))
        assert bound.getsockname()[1] in NetlinkLinks().udp_ports()


def test_the_ports_of_both_families_count(tmp_path):
    tables = tmp_path / "proc/net"
    tables.mkdir(parents=True)
    for name, local in (("udp", "0100007F:CA6C"), ("udp6", f"{0:032}:CA6D"), ("udplite", "0:0001")):
        (tables / name).write_text(f"sl local_address rem_address\n 7: {local} 00000000:0000 07\n")
    assert NetlinkLinks(root=tmp_path).udp_ports() == {51820, 51821}


def test_a_route_without_a_destination_is_the_default_route():
    route = rtmsg()
    route.update(family=socket.AF_INET6, dst_len=0)
    assert destination(route) == "::/0"
    route.update(dst_len=64, attrs=[("RTA_DST", "fd08::")])
    assert destination(route) == "fd08::/64"
