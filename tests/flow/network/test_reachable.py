"""Which published addresses count as a way to a member, when a and c are silent for b."""

from keel.mesh.invite import fallback
from keel.mesh.reach import address_book, last_paths
from keel.mesh.reach.address_book import AddressBook, MemberAddresses
from keel.values.record_types import replace
from keel.values.types import Endpoint
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.world import World


@arranged
def three_members(scratch):
    world = World(scratch)
    world.mesh("abc", mode="cloud")
    return world


world = given(three_members)

IPV4 = "203.0.113.{}"
IPV6 = "[2001:db8:{}::2]"
DUAL = f"{IPV6} {IPV4}"
LAN = f"{IPV6} 192.168.1.{{}}"
SAME_LAN = "[2001:db8::{}] 192.168.1.{}"
PROVIDER_NAT = f"{IPV6} 100.64.0.{{}}"


def publishing(node, addresses):
    """Return the node as if a, b and c had published these addresses."""
    members = []
    by_name = sorted(node.view.members, key=lambda member: member.name)
    for number, (member, hosts) in enumerate(zip(by_name, addresses, strict=True), 1):
        texts = hosts.replace("{}", str(number)).split()
        endpoints = tuple(Endpoint.parse(f"{text}:51820") for text in texts)
        members.append(
            replace(member, self_record=replace(member.self_record, endpoints=endpoints))
        )
    return replace(node, view=replace(node.view, members=tuple(members))), members


@cases(
    "addresses, unreachable",
    {
        "two homes": ((DUAL, LAN, LAN), ["c"]),
        "two homes and a server without IPv6": ((IPV4, LAN, LAN), ["c"]),
        "two homes and a server without IPv4": ((IPV6, LAN, LAN), ["c"]),
        "one home": ((DUAL, SAME_LAN, SAME_LAN), []),
        "this node is a server": ((DUAL, DUAL, LAN), []),
        "the silent member is a server": ((DUAL, LAN, DUAL), []),
        "servers with IPv4": ((IPV4, IPV4, IPV4), []),
        "servers with IPv6": ((IPV6, IPV6, IPV6), []),
        "servers with both": ((DUAL, DUAL, DUAL), []),
        "only one server has IPv4": ((DUAL, IPV6, IPV6), []),
        "servers with a private network": ((DUAL, f"{LAN} {IPV4}", f"{LAN} {IPV4}"), []),
        "servers with carrier-grade NAT": ((DUAL, PROVIDER_NAT, PROVIDER_NAT), []),
        "all servers are behind 1:1 NAT": ((LAN, LAN, LAN), []),
    },
)
def test_a_silent_member_may_be_running_only_between_two_routers(world, addresses, unreachable):
    host = world.host("b")
    node, (a, _, c) = publishing(world.loaded("b"), addresses)
    heard = {one.key: MemberAddresses(heard_at=one.endpoints[0]) for one in (a, c)}
    address_book.save(host, AddressBook(members=heard))
    lost = last_paths.unreachable(host, node, ())
    assert {node.name_of(key): path.needs for key, path in lost.items()} == dict.fromkeys(
        unreachable, (a.key,)
    )
    assert last_paths.unreachable(host, node, [a.key]) == {}


def test_a_member_at_home_is_not_advised_as_an_inviter(world):
    _, (a, b, c) = publishing(world.loaded("b"), (DUAL, LAN, "192.168.1.{}"))
    assert "a public address (a) works" in fallback.notes_for_inviter(c.endpoints, [a, b])[-1]
