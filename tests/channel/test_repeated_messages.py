"""A copy of a signed message works only from its sender's address, and only while it is fresh."""

import pytest

from keel.mesh.channel import messages
from keel.mesh.channel.exchange import HELLO_PATH, JOIN_PATH, ROSTER_PATH, Hello, HelloAnswer
from keel.results.errors import PeerError
from tests.cases import cases
from tests.channelkit import sealed_message
from tests.flow.arranged import arranged, given
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    world = World(scratch)
    world.mesh("abc", spare="d", mode="cloud")
    return world


def hello_of_b(world, **changes):
    a = world.loaded("a")
    fields = {"mesh": a.mesh, "receiver": a.key, "time": world.net.clock.now()}
    pair = world.loaded("b").identity.signing
    return sealed_message(pair, body=Hello(digest=""), **fields, **changes)


def deliver(world, raw, *, source, to="a"):
    _, reply = world.net.nodes[to].handler(HELLO_PATH, source, raw)
    return messages.open_reply(reply, HelloAnswer, request=raw, member=to)


def test_no_other_address_can_repeat_a_message(world):
    raw, own = hello_of_b(world), world.loaded("b").address
    assert deliver(world, raw, source=own)
    with raises(PeerError, "channel-sender"):
        deliver(world, raw, source=world.loaded("c").address)
    with raises(PeerError, "channel-source"):
        deliver(world, raw, source=own + 1)


def test_no_other_member_accepts_a_copy(world):
    with raises(PeerError, "channel-receiver"):
        deliver(world, hello_of_b(world), source=world.loaded("b").address, to="c")


def test_a_copy_is_refused_after_five_minutes(world):
    raw, own = hello_of_b(world), world.loaded("b").address
    assert deliver(world, raw, source=own)
    world.net.clock.sleep(301)
    with raises(PeerError, "channel-stale"):
        deliver(world, raw, source=own)


@pytest.mark.parametrize("path", [JOIN_PATH, HELLO_PATH, ROSTER_PATH])
def test_a_join_succeeds_if_a_message_arrives_twice(world, path):
    world.net.duplicates.add(path)
    world.admit("d", mode="cloud")
    assert not world.net.duplicates
    assert len(world.loaded("d").view.members) == 4
    assert world.agree("abcd")


@cases("kind", {"empty": "", "capitals": "Hello", "escape": "\x1b[2J", "long": "x" * 10_000})
def test_a_malformed_kind_is_refused_in_printable_text(world, kind):
    with raises(PeerError, "channel-kind") as caught:
        deliver(world, hello_of_b(world, kind=kind), source=world.loaded("b").address)
    assert caught.value.summary().isprintable()
    assert len(caught.value.summary()) < 1000
