"""A stranger: a machine with no key of the mesh and no token."""

from keel.formats import codec
from keel.mesh.channel import exchange, messages, refusals
from keel.mesh.membership import dsse, roster
from tests import factories_mesh
from tests.flow.arranged import given
from tests.flow.threats.threats_kit import is_peer, members_at, three_without_etcd

world = given(three_without_etcd)


def test_a_stranger_s_message_is_refused_even_if_it_passes_wireguard(world):
    """It is handed to the channel directly: from the stranger's address, and from a member's."""
    node, stranger = world.loaded("a"), factories_mesh.pair("stranger")
    member = world.loaded("b")
    attempts = {
        "channel-source": (node.roster.founding.address_of(stranger.public), stranger.public),
        "channel-sender": (member.address, stranger.public),
        "channel-signature": (member.address, member.key),
    }
    for rule, (source, sender) in attempts.items():
        message = messages.Message(
            mesh=node.mesh,
            sender=sender,
            receiver=node.key,
            kind=exchange.ROSTER,
            time=world.net.clock.now(),
            nonce=factories_mesh.nonce(rule),
            body=codec.to_json(exchange.RosterRequest(digest=roster.digest(node.roster))),
        )
        raw = dsse.encode(dsse.seal(messages.MESSAGE_KIND, message, stranger))
        answer = world.net.nodes["a"].serve(exchange.ROSTER_PATH, source, raw)
        assert refusals.parse_plain(answer).code == rule


def test_cutting_every_link_stops_the_traffic_and_removes_no_member(world):
    world.net.partition("a", "b", "c")
    world.timers(*"abc", seconds=3600.0, rounds=2)
    assert world.sync("a").value.reached == ()
    world.net.heal()
    assert world.sync("a").value.reached == ("b", "c")
    assert members_at(world, "a") == ["a", "b", "c"]
    assert is_peer(world, "b", of="a")
