"""Thousands of bad messages and join requests, most of them well signed, change nothing."""

import random
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

import pytest

from keel.formats import codec
from keel.mesh.channel import messages
from keel.mesh.channel.exchange import HELLO_PATH, JOIN_PATH
from keel.mesh.channel.messages import Message
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import OPEN, InvitePhase, InviteState, open_at
from keel.mesh.invite.messages import REQUEST_KIND, frame_request
from keel.mesh.lifecycle import invite_cancellation
from keel.mesh.membership import dsse
from keel.results.errors import PeerError
from keel.values.types import Nonce
from tests.channelkit import JOINER, request, sealed
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.flow.world import World

SEED = 20260504
SECONDS = 5.0
"""The time between two messages of a member, so that the rate limit rejects none."""


def arranged(scratch):
    """Give a an invite in every phase: used, unconfirmed, cancelled, expired and open."""
    world = World(scratch)
    world.mesh("ab", spare="cd", mode="cloud")
    world.admit("c")
    world.net.lose("request", source="d", path=HELLO_PATH, count=999)
    with pytest.raises(PeerError):
        world.join("d", world.invite("a"))
    cancelled = world.make_invite("a").state.invite
    invite_cancellation.cancel(world.host("a"), world.spec("a"), cancelled)
    world.invite("a", life=timedelta(hours=1))
    world.net.clock.sleep(3700)
    world.timers("a")
    world.invite("a")
    return world


class Generator:
    """Generates hostile requests from b, and from a node that has one of a's tokens."""

    def __init__(self, world):
        self.world = world
        self.rng = random.Random(SEED)
        now = world.net.clock.now()
        self.invites: Mapping[InvitePhase, InviteState] = {
            one.phase if one.phase not in OPEN or open_at(one, now) else InvitePhase.EXPIRED: one
            for one in load_invites(world.host("a"))
        }
        self.open = self.invites[InvitePhase.UNUSED]
        self.kinds = (self.message, self.request, self.flipped, self.closed, self.noise)

    def message(self):
        """Return a correctly signed message with an invalid body."""
        return self._hello(self._mutated({"digest": self._text()}))

    def request(self):
        """A join request with a good MAC and signature, and a bad body."""
        good = codec.to_json(self._request(self.open))
        del good["endpoints"]  # optional
        body = dsse.encode(dsse.seal(REQUEST_KIND, self._mutated(good), JOINER))
        raw = frame_request(body, self._keys(self.open), self._nonce())
        return self.open.address, JOIN_PATH, raw

    def flipped(self):
        good = self._hello({"digest": ""}) if self.rng.random() < 0.5 else self._join(self.open)
        source, path, raw = good
        at = self.rng.randrange(len(raw))
        changed = raw[at] ^ 1 << self.rng.randrange(8)
        return source, path, raw[:at] + bytes((changed,)) + raw[at + 1 :]

    def closed(self):
        """Return a valid request for an invite that is used, expired or claimed."""
        closed = sorted(self.invites.keys() - {InvitePhase.UNUSED})
        return self._join(self.invites[self.rng.choice(closed)])

    def noise(self):
        source = self.rng.choice([self.world.loaded("b").address, self.open.address])
        path = JOIN_PATH if source == self.open.address else HELLO_PATH
        return source, path, self.rng.randbytes(self.rng.randint(0, 300))

    def _hello(self, body):
        b = self.world.loaded("b")
        message = Message(
            mesh=b.mesh,
            sender=b.key,
            receiver=self.world.loaded("a").key,
            kind="hello",
            time=self.world.net.clock.now(),
            nonce=self._nonce(),
            body=body,
        )
        return (
            b.address,
            HELLO_PATH,
            dsse.encode(dsse.seal(messages.MESSAGE_KIND, message, b.identity.signing)),
        )

    def _join(self, invite):
        return invite.address, JOIN_PATH, sealed(self._request(invite), JOINER, self._keys(invite))

    def _request(self, invite):
        mesh, now = self.world.loaded("a").mesh, self.world.net.clock.now()
        return request(mesh=mesh, invite=invite.invite, nonce=self._nonce(), time=now)

    def _keys(self, invite):
        a = self.world.loaded("a")
        return invite.keys(a.mesh, a.prefix)

    def _nonce(self):
        return Nonce(self.rng.randbytes(16).hex())

    def _mutated(self, good):
        """Return a copy of a valid object with one defect."""
        body = dict(good)
        field = self.rng.choice(sorted(body))
        match self.rng.randrange(3):
            case 0:
                del body[field]
            case 1:
                body[field] = self._oddity()
            case _:
                body["new " + self._text()] = self.rng.choice([self._oddity(), self._text(), 7])
        return body

    def _oddity(self, depth=0):
        """Return a JSON value that is neither a string nor an integer."""
        flat: list[Any] = [None, True, False, 1.5, -0.0, 1e300, [], {}]
        if depth > 3 or self.rng.random() < 0.6:
            return self.rng.choice(flat)
        inner = [self._oddity(depth + 1) for _ in range(self.rng.randint(0, 3))]
        return inner if self.rng.random() < 0.5 else {self._text(): one for one in inner}

    def _text(self):
        alphabet = 'a\x00\x1b\n"\\\u00e9\u2028\ud800\U0001f600{}'
        size = self.rng.choice([0, 1, 3, 40, 900])
        return "".join(self.rng.choice(alphabet) for _ in range(size))


@pytest.mark.parametrize("count", [1_000, pytest.param(10_000, marks=pytest.mark.fuzz)])
def test_generated_messages_are_answered_and_change_nothing(tmp_path, count):
    world = arranged(tmp_path)
    generator, a = Generator(world), world.net.nodes["a"]
    assert {*generator.invites} == {*InvitePhase}
    before = disk(a)
    for number in range(count):
        world.net.clock.leap(SECONDS)
        source, path, raw = generator.kinds[number % len(generator.kinds)]()
        status, answer = a.handler(path, source, raw)
        assert (status, bool(answer)) == (200 if path == JOIN_PATH else 403, True)
    assert (disk(a), world.kicks) == (before, [])
