"""The inviter answers only a request with an invite's secret, and only an open claim confirms."""

from datetime import timedelta

from keel.mesh.channel import messages
from keel.mesh.channel.exchange import HELLO_PATH, JOIN_PATH, Hello, HelloAnswer
from keel.mesh.channel.refusals import UNPROVEN_ANSWER
from keel.mesh.invite.files import load_invite
from keel.mesh.invite.invite_state import MAX_OPEN, InvitePhase
from keel.mesh.invite.messages import MAX_REQUEST_BYTES, frame_request, open_answer
from keel.mesh.invite.token import derive
from keel.mesh.lifecycle import invite_cancellation, join_confirmation
from keel.mesh.membership.addressing import address_of, prefix_of
from keel.results.errors import PeerError, Refused
from keel.values.record_types import replace
from tests import channelkit
from tests.cases import cases
from tests.channelkit import JOINER, OTHER
from tests.flow.arranged import arranged, given
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.flow.world import World
from tests.raises import raises

LIFE = timedelta(hours=1)


@given
@arranged
def world(scratch):
    """a is alone in its mesh, and has made the invites `first` and `second`."""
    world = World(scratch)
    world.mesh("a", mode="cloud")
    world.tokens = {name: world.invite("a", life=LIFE) for name in ("first", "second")}
    return world


def keys_of(world, name="first"):
    token = world.tokens[name]
    return derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix_of(token.mesh))


def request(world, *, keys=None, joiner=JOINER, **changes):
    """A request for the invite `first`."""
    token = world.tokens["first"]
    fields = {"mesh": token.mesh, "invite": token.invite, "time": world.net.clock.now()}
    body = channelkit.request(joiner, **fields, **changes)
    return channelkit.sealed(body, joiner, keys or keys_of(world))


def send(world, path, source, raw):
    _, answer = world.net.nodes["a"].handler(path, source, raw)
    return answer


def open_join_answer(world, answer, raw):
    return open_answer(answer, keys_of(world), inviter=world.loaded("a").key, request=raw)


def claim(world, **changes):
    raw = request(world, **changes)
    return open_join_answer(world, send(world, JOIN_PATH, keys_of(world).address, raw), raw)


def say_hello(world, joiner=JOINER):
    a = world.loaded("a")
    fields = {"mesh": a.mesh, "receiver": a.key, "time": world.net.clock.now()}
    raw = channelkit.sealed_message(joiner, body=Hello(digest=""), **fields)
    answer = send(world, HELLO_PATH, address_of(a.mesh, joiner.public), raw)
    return messages.open_reply(answer, HelloAnswer, request=raw, member="a")


def expire(world):
    world.net.clock.sleep(LIFE.total_seconds())


def cancel(world):
    invite_cancellation.cancel(world.host("a"), world.spec("a"), world.tokens["first"].invite)


def spend(world):
    claim(world)
    say_hello(world)


def unproven_requests(world):
    """Each with its source address."""
    keys = keys_of(world)
    too_large = frame_request(bytes(MAX_REQUEST_BYTES), keys, channelkit.nonce("large"))
    wrong_mac = request(world, keys=replace(keys, request=keys.answer))
    return {
        "too large": (keys.address, too_large),
        "from no invite's address": (keys.address + 1, request(world)),
        "from another invite's address": (keys_of(world, "second").address, request(world)),
        "no frame": (keys.address, b"{}"),
        "wrong MAC": (keys.address, wrong_mac),
    }


@cases(
    "arrange",
    {
        "unused": lambda world: None,
        "claimed": claim,
        "spent": spend,
        "expired": expire,
        "cancelled": cancel,
    },
)
def test_every_unproven_request_gets_the_same_answer_and_changes_nothing(world, arrange):
    arrange(world)
    before = disk(world.net.nodes["a"]), world.peers("a")
    for fault, (source, raw) in unproven_requests(world).items():
        assert send(world, JOIN_PATH, source, raw) == UNPROVEN_ANSWER, fault
    assert (disk(world.net.nodes["a"]), world.peers("a")) == before


def test_a_joiner_reports_the_plain_answer_as_unproven(world):
    with raises(PeerError, "unproven"):
        open_join_answer(world, UNPROVEN_ANSWER, request(world))


def test_wrong_macs_do_not_close_an_invite(world):
    source, raw = unproven_requests(world)["wrong MAC"]
    for _ in range(11):
        send(world, JOIN_PATH, source, raw)
    assert claim(world).admission


def test_a_claim_is_repeated_to_its_key_and_refused_to_every_other(world):
    admitted = claim(world)
    world.net.clock.sleep(10)
    with raises(Refused, "join-claimed"):
        claim(world, joiner=OTHER, name="echo", wireguard=channelkit.wg("echo").public)
    assert claim(world, nonce=channelkit.nonce("again")).admission == admitted.admission


def test_the_first_hello_spends_the_invite_and_the_second_changes_nothing(world):
    spend(world)
    assert load_invite(world.host("a"), world.tokens["first"].invite).phase is InvitePhase.SPENT
    assert world.loaded("a").view.by_key(JOINER.public)
    before = disk(world.net.nodes["a"])
    say_hello(world)
    assert disk(world.net.nodes["a"]) == before


@cases(
    "steps, sender",
    {
        "never claimed": ((), JOINER),
        "claimed by another key": ((claim,), OTHER),
        "expired": ((claim, expire), JOINER),
        "cancelled": ((claim, cancel), JOINER),
    },
)
def test_a_hello_without_an_open_claim_admits_no_member(world, steps, sender):
    for step in steps:
        step(world)
    before = disk(world.net.nodes["a"])
    with raises(PeerError, "channel-source"):
        say_hello(world, sender)
    # The claim may also end after the channel has checked the source address.
    host, spec = world.host("a"), world.spec("a")
    assert not join_confirmation.receive(host, spec, sender.public, Hello(digest="0"), None)
    assert disk(world.net.nodes["a"]) == before


def test_the_oldest_invite_works_while_no_further_one_can_be_made(world):
    for _ in range(MAX_OPEN - len(world.tokens)):
        world.invite("a")
    before = disk(world.net.nodes["a"])
    with raises(Refused, "invite-too-many"):
        world.invite("a")
    assert disk(world.net.nodes["a"]) == before
    spend(world)
    assert world.invite("a")


def test_an_invite_expires_after_the_life_that_it_was_given(world):
    expire(world)
    with raises(Refused, "join-expired"):
        claim(world)
