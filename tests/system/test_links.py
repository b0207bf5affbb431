"""The netlink adapter on this machine's loopback. The scenario `adopt` runs it on WireGuard."""

import io
import socket
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

import pytest
from pyroute2.netlink.exceptions import NetlinkDumpInterrupted
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from keel.entrypoints.composition_root import compose
from keel.results.errors import DeadlinePassed
from keel.system.links import DUMP_TRIES, NetlinkLinks, destination, ports_by_interface, whole_dump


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


def interrupted(times):
    """Return a request that fails as in pyroute2: after the last message of the dump."""
    attempts = iter(range(times + 1))

    def request():
        attempt = next(attempts)
        yield attempt
        if attempt < times:
            raise NetlinkDumpInterrupted

    return request


def test_an_interrupted_dump_is_repeated_a_limited_number_of_times():
    assert whole_dump(interrupted(2)) == [2]
    with pytest.raises(DeadlinePassed):
        whole_dump(interrupted(DUMP_TRIES))


def link_message(index, name, kind, *more):
    """Return the message as pyroute2 decodes it from the kernel's bytes."""
    sent = ifinfmsg()
    info = {"attrs": [("IFLA_INFO_KIND", kind)]}
    sent.update(index=index, attrs=[("IFLA_IFNAME", name), ("IFLA_LINKINFO", info), *more])
    sent.encode()
    received = ifinfmsg(sent.data)
    received.decode()
    return received


def test_a_port_belongs_only_to_its_own_bridge():
    links = [
        link_message(2, "br0", "bridge"),
        link_message(3, "br1", "bridge"),
        link_message(4, "veth0", "veth", ("IFLA_MASTER", 3)),
    ]
    assert ports_by_interface(links) == {"br0": {}, "br1": {"veth0": "veth"}, "veth0": {}}
