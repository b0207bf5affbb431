"""Which senders a node's channel accepts."""

import pytest

from keel.mesh.channel import exchange, messages, rpc
from keel.mesh.channel.exchange import HELLO_PATH, ROSTER, Hello, HelloAnswer, RosterAnswer
from keel.results.errors import PeerError
from tests.channelkit import sealed_message
from tests.flow.world import World
from tests.raises import raises


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", spare="c", mode="cloud")
    return world


def ask_roster(world, name):
    node = world.loaded(name)
    a = node.view.by_key(world.loaded("a").key)
    return rpc.call(
        world.host(name), node, a, ROSTER, exchange.first_request(node.roster), RosterAnswer
    )


def post_hello(world, name, kind="hello"):
    """Send a hello. Its bytes are the same each time, because the clock does not advance."""
    node, a, now = world.loaded(name), world.loaded("a"), world.net.clock.now()
    fields = {"mesh": a.mesh, "receiver": a.key, "time": now, "body": Hello(digest="")}
    request = sealed_message(node.identity.signing, kind=kind, **fields)
    _, reply = world.net.nodes["a"].handler(HELLO_PATH, node.address, request)
    return messages.open_reply(reply, HelloAnswer, request=request, member="a")


def test_a_joining_node_may_send_only_hello_until_it_has_confirmed(world):
    world.net.lose("request", source="c", path=HELLO_PATH, count=999)
    with pytest.raises(PeerError):
        world.join("c", world.invite("a"))
    with raises(PeerError, "channel-source"):
        ask_roster(world, "c")
    with raises(PeerError, "channel-kind"):
        post_hello(world, "c", kind=ROSTER)
    post_hello(world, "c")
    assert ask_roster(world, "c")


def test_a_message_leaves_nothing_on_disk_and_may_come_twice(world):
    """So a node with a full disk can still respond."""
    state = world.host("a").paths.mesh.parent
    before = {path: path.stat().st_mtime_ns for path in state.rglob("*")}
    first = post_hello(world, "b")
    assert post_hello(world, "b") == first
    assert {path: path.stat().st_mtime_ns for path in state.rglob("*")} == before


def test_a_damaged_invite_does_not_stop_the_exchange_of_rosters(world):
    next(world.host("a").paths.invites.iterdir()).write_text("{")
    assert ask_roster(world, "b")
