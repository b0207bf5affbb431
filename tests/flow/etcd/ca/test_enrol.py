"""A joiner's request for its certificate comes to the signer by two ways."""

from contextlib import ExitStack
from datetime import timedelta

import pytest

from keel import codec
from keel.errors import PeerError
from keel.mesh import etcd
from keel.mesh.channel import rpc
from keel.mesh.channel.limits import JOINS
from keel.mesh.etcd.ca import enrol, signing
from keel.mesh.etcd.ca.health_probe import probe_capable
from keel.mesh.etcdmsg import TakeGrant, TakeGrantAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Queued, Reservation, Wanted, enqueue, files
from keel.mesh.etcdstate.state import State
from keel.mesh.handlers import dispatch
from keel.mesh.membership.members import find
from keel.outcome import Result
from keel.types import Capability, SigningKey
from keel.unit_names import FAST_TIMER
from tests.flow.arranged import arranged, given
from tests.flow.growing import status_of
from tests.flow.held import failed
from tests.flow.world import World
from tests.raises import raises
from tests.records import replace


@given
@arranged
def world(scratch):
    """a holds the root and b is its member; c and d have no token yet. x cannot run etcd."""
    made = World(scratch)
    for name in "abcd":
        made.node(name)
    made.node("x", mode="cloud")
    made.create("a")
    for name in "bx":
        made.admit(name)
    made.timers("a", "b", "x")
    return made


def granted(world, name):
    return files.load_intermediate(world.host(name)) is not None


def queued(world, name):
    node = world.loaded(name)
    shown = {member.key: member.display for member in node.view.members}
    return [
        (one.what, shown[one.subject], one.attempts)
        for one in files.load_queue(world.host(name)).entries
        if one.what in (Wanted.ENROL, Wanted.RELAY)
    ]


def hastens(world, name):
    return world.net.nodes[name].units.unit(FAST_TIMER).active


@pytest.mark.parametrize("named", [True, False], ids=["its token named", "no token named"])
def test_a_joiner_takes_from_the_signer_the_root_that_is_vouched_for(world, named):
    """The signer is neither its inviter nor its trust root, and its inviter is off."""
    world.net.cut("a", "c")
    token = world.invite("b")
    world.join("c", token if named else replace(token, root=None))
    world.kicks.clear()
    world.sync("b")
    world.net.nodes["b"].power_off()
    world.kicks.clear()
    world.net.heal()
    world.sync("a")
    world.sync("c")
    world.tend("c")
    assert granted(world, "c") is named


def test_one_that_cannot_run_etcd_relays_as_well_and_vouches_for_the_root(world):
    """The token of x names no root, and the signer is no trust root of c: by itself c is granted
    what it may not believe."""
    world.net.lose("request", source="x", path="/v1/etcd", count=1)
    world.admit("c", "x")
    world.tend("c")
    assert "grant-root-unknown" in failed(world, "c")
    assert hastens(world, "x")
    world.tend("x")
    assert granted(world, "c")
    world.timers("c", "x")
    assert "grant-root-unknown" not in failed(world, "c")
    assert not hastens(world, "x")
    world.rest("a", "b", "c")
    assert len(world.etcd.births()) == 1


@pytest.mark.lives
def test_while_the_signer_is_off_both_say_so_and_ask_again_in_seconds(world):
    token = world.invite("b")
    world.net.nodes["a"].power_off()
    world.join("c", token)
    world.settle()
    (own,) = status_of(world, "c").waiting
    (relayed,) = status_of(world, "b").waiting
    assert (own.what, own.waiting_for, own.why) == ("a certificate", "a", "no answer")
    assert (relayed.what, relayed.waiting_for) == ("the certificate of c", "a")
    since = own.since
    assert since is not None
    world.net.clock.sleep(600)
    waits = world.tend_step("c", "credentials")
    assert (waits.result, waits.open) == (Result.WAITING, True)
    assert world.tend_step("b", "relay").open
    assert status_of(world, "c").waiting[0].since == since
    assert hastens(world, "b")
    assert hastens(world, "c")
    assert queued(world, "c")[0][2] > 1
    world.boot("a")
    world.rest("a", "b", "c")
    assert len(world.etcd.births()) == 1
    assert queued(world, "b") == queued(world, "c") == []
    for name in "bc":
        world.timers(name)
        assert not hastens(world, name)


def test_a_signer_that_has_not_heard_of_the_joiner_hears_of_it_with_the_request(world):
    """No roster reaches a, and c cannot: b's request brings the chain of admissions along."""
    world.net.cut("a", "c")
    world.net.lose("request", source="b", path="/v1/roster", count=99)
    world.join("c", world.invite("b"))
    world.tend("b")
    assert granted(world, "c")
    names = {member.display for member in world.loaded("a").view.members}
    assert names == {"a", "b", "c", "x"}


def test_a_request_of_one_that_left_is_dropped(world):
    world.net.nodes["a"].power_off()
    world.admit("c", "b")
    assert queued(world, "b") == [(Wanted.RELAY, "c", 1)]
    world.leave("c")
    world.settle()
    world.tend("b")
    left = {one.what for one in files.load_queue(world.host("b")).entries}
    assert Wanted.RELAY not in left
    assert world.tend_step("b", "relay").result is Result.NOTHING


def test_a_joiner_that_is_off_gets_its_grant_when_it_is_back(world):
    world.net.cut("a", "c")
    world.join("c", world.invite("b"))
    world.net.nodes["c"].power_off()
    world.settle()
    (waits,) = world.tend_step("b", "relay").waiting
    assert (waits.what, waits.waiting_for) == ("the certificate of c", "c")
    world.net.nodes["c"].power_on()
    world.up("c")
    world.sync("c")  # who was away asks first who is still a member
    world.timers("b")
    assert granted(world, "c")
    assert queued(world, "b") == []


def test_after_a_day_the_slow_timer_is_enough(world):
    token = world.invite("b")
    world.net.nodes["a"].power_off()
    world.join("c", token)
    world.settle()
    world.net.clock.sleep(23 * 3600)
    for name in "bc":
        world.timers(name)
        assert hastens(world, name)
    world.net.clock.sleep(3600)
    for name in "bc":
        world.timers(name)
        assert not hastens(world, name)
        assert status_of(world, name).waiting[0].waiting_for == "a"


def put(world, name, subject, envelope):
    host = world.host(name)
    entry = Queued(
        what=Wanted.RELAY,
        subject=subject,
        since=host.clock.now(),
        why="a test put it there",
        envelope=envelope,
    )
    queue = files.load_queue(host)
    files.save_queue(host, enqueue(queue, entry))


def test_what_the_signer_refuses_for_good_is_relayed_once(world):
    put(world, "x", world.loaded("b").key, b"no envelope")
    assert "a refused the request of b" in world.tend_step("x", "relay").text
    assert queued(world, "x") == []


def test_while_no_signer_is_known_nothing_is_hastened(fresh):
    fresh.node("x", mode="cloud")
    fresh.create("x")
    fresh.admit("c", "x")
    assert queued(fresh, "x") == [(Wanted.RELAY, "c", 0)]
    assert fresh.tend_step("x", "relay").text == "no signer of the etcd root is known here yet"
    assert not hastens(fresh, "x")
    assert enrol.pending_requests(State(fresh.host("x"), fresh.loaded("x"))) == ()


def test_a_damaged_queue_keeps_nobody_from_joining(world):
    queue = world.net.nodes["b"].paths.etcd_queue
    queue.write_bytes(b"{")
    world.admit("c", "b")
    assert {member.display for member in world.loaded("c").view.members} == set("abcx")
    assert any("is not relayed" in text for text in world.net.nodes["b"].console.said)


def bring(world, giver, taker, grant):
    node = world.loaded(giver)
    taken = find(node.view, taker)
    body = TakeGrant(grant=grant)
    return rpc.call(world.host(giver), node, taken, enrol.GRANT, body, TakeGrantAnswer).body


def test_a_grant_that_a_member_brings_is_judged_and_one_that_is_held_stays(world):
    world.net.cut("a", "c")
    world.net.lose("request", source="b", path="/v1/etcd", count=1)
    world.admit("c", "b")
    a, b = world.host("a"), world.host("b")
    request = enrol.enrolment(b, world.loaded("b"))
    for_b = signing.grant(a, world.loaded("a"), request)
    held = files.load_intermediate(b)
    before = certs.serial_of(held[1].certificate)
    assert bring(world, "x", "b", for_b).intermediate == before
    with raises(PeerError, "grant-not-for-me"):
        bring(world, "b", "c", for_b)
    for_c = signing.grant(a, world.loaded("a"), enrol.enrolment(world.host("c"), world.loaded("c")))
    with raises(PeerError, "grant-not-for-me"):
        bring(world, "b", "c", replace(for_c, ed25519=for_b.ed25519))
    assert not granted(world, "c")


def test_the_channels_service_says_what_is_installed_now(world):
    """It runs on while the overlay's package comes and goes."""
    node = world.loaded("a")
    found = []
    for installed in (True, False, True):
        world.net.nodes["b"].overlay_etcd_installed = installed
        answers = probe_capable(State(world.host("a"), node))
        found += [one.capability for member, one in answers.items() if member.display == "b"]
    assert found == [Capability.ETCD, Capability.NONE, Capability.ETCD]


def test_one_that_is_reserved_for_another_takes_no_first_root_from_its_inviter(world):
    world.net.cut("a", "c")
    world.join("c", world.invite("b"))
    world.kicks.clear()
    c, b = world.host("c"), world.loaded("b")
    other = replace_by(b.key)
    held = Reservation(by=other, since=c.clock.now(), until=c.clock.now() + timedelta(minutes=9))
    c.files.write(c.paths.forming, codec.dumps(held))
    world.tend("b")
    assert not granted(world, "c")
    assert queued(world, "b") == [(Wanted.RELAY, "c", 1)]
    world.net.clock.sleep(600)
    world.tend("b")
    assert granted(world, "c")


def replace_by(key):
    """Another node's key."""
    return SigningKey(key[::-1])


def test_who_joins_while_the_signer_grants_to_enough_others_is_a_member_and_granted_later(world):
    host, handlers, clock = world.host("a"), etcd.doors(), world.net.clock
    world.net.nodes["a"].handler = lambda path, source, body: dispatch.receive(
        host, world.spec("a"), handlers, path, source, body
    )
    token = world.invite("a")
    with ExitStack() as others:
        for one in range(JOINS.at_once or 0):
            others.enter_context(
                handlers.limits.taken(dispatch.JOIN, one, JOINS, clock.monotonic())
            )
        joined = world.join("c", token)
    assert joined.etcd.grant is None
    assert "too many join messages" in (joined.etcd.note or "")
    world.settle()
    world.timers("a", "c")
    assert granted(world, "c")
