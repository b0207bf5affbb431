"""A new node requests its certificate from the signer directly, and through its inviter."""

from contextlib import ExitStack
from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh import etcd_hooks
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
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import PeerError
from keel.results.outcome import Result
from keel.values.record_types import replace
from keel.values.types import Capability, SigningKey
from tests.flow.arranged import arranged, given
from tests.flow.growing import status_of
from tests.flow.held import failed
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a is the signer, and b and x are members. x cannot run etcd. c and d have not joined."""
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


def retries_fast(world, name):
    return world.net.nodes[name].units.unit(FAST_TIMER).active


@pytest.mark.parametrize("named", [True, False], ids=["token with the root", "token without"])
def test_a_new_node_accepts_the_signer_s_root_only_if_its_token_names_that_root(world, named):
    """The signer is neither the inviter nor a trust root of c, and the inviter is offline."""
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


@pytest.mark.simulated_hours
def test_an_inviter_without_etcd_forwards_the_grant_and_vouches_for_the_root(world):
    """A token from x names no root, and the signer is not a trust root of c. So c must reject the
    grant that it receives directly."""
    world.net.lose("request", source="x", path="/v1/etcd", count=1)
    world.admit("c", "x")
    world.tend("c")
    assert "grant-root-unknown" in failed(world, "c")
    assert retries_fast(world, "x")
    world.tend("x")
    assert granted(world, "c")
    world.timers("c", "x")
    assert "grant-root-unknown" not in failed(world, "c")
    assert not retries_fast(world, "x")
    world.rest("a", "b", "c")
    assert len(world.etcd.births()) == 1


@pytest.mark.simulated_hours
def test_while_the_signer_is_offline_both_nodes_report_the_wait_and_retry_fast(world):
    token = world.invite("b")
    world.net.nodes["a"].power_off()
    world.join("c", token)
    world.settle()
    (own,) = status_of(world, "c").waiting
    (relayed,) = status_of(world, "b").waiting
    assert (own.what, own.waiting_for, own.why) == ("this node's certificate", "a", "no answer")
    assert (relayed.what, relayed.waiting_for) == ("the certificate of c", "a")
    since = own.since
    assert since is not None
    world.net.clock.sleep(600)
    waits = world.tend_step("c", "credentials")
    assert (waits.result, waits.open) == (Result.WAITING, True)
    assert world.tend_step("b", "relay").open
    assert status_of(world, "c").waiting[0].since == since
    assert retries_fast(world, "b")
    assert retries_fast(world, "c")
    assert queued(world, "c")[0][2] > 1
    world.boot("a")
    world.rest("a", "b", "c")
    assert len(world.etcd.births()) == 1
    assert queued(world, "b") == queued(world, "c") == []
    for name in "bc":
        world.timers(name)
        assert not retries_fast(world, name)


def test_the_signer_learns_of_a_new_node_from_the_forwarded_request(world):
    """a receives no roster, and c cannot reach a. The request of b contains the admissions."""
    world.net.cut("a", "c")
    world.net.lose("request", source="b", path="/v1/roster", count=99)
    world.join("c", world.invite("b"))
    world.tend("b")
    assert granted(world, "c")
    names = {member.display for member in world.loaded("a").view.members}
    assert names == {"a", "b", "c", "x"}


def test_the_request_of_a_node_that_left_is_dropped(world):
    world.net.nodes["a"].power_off()
    world.admit("c", "b")
    assert [entry[:2] for entry in queued(world, "b")] == [(Wanted.RELAY, "c")]
    world.leave("c")
    world.settle()
    world.tend("b")
    left = {one.what for one in files.load_queue(world.host("b")).entries}
    assert Wanted.RELAY not in left
    assert world.tend_step("b", "relay").result is Result.NOTHING


def test_a_new_node_that_was_offline_gets_its_grant_when_it_returns(world):
    world.net.cut("a", "c")
    world.join("c", world.invite("b"))
    world.net.nodes["c"].power_off()
    world.settle()
    (waits,) = world.tend_step("b", "relay").waiting
    assert (waits.what, waits.waiting_for) == ("the certificate of c", "c")
    world.net.nodes["c"].power_on()
    world.up("c")
    world.sync("c")  # a node that was offline first updates its list of members
    world.timers("b")
    assert granted(world, "c")
    assert queued(world, "b") == []


def test_the_fast_retries_stop_after_a_day(world):
    token = world.invite("b")
    world.net.nodes["a"].power_off()
    world.join("c", token)
    world.settle()
    world.net.clock.sleep(23 * 3600)
    for name in "bc":
        world.timers(name)
        assert retries_fast(world, name)
    world.net.clock.sleep(3600)
    for name in "bc":
        world.timers(name)
        assert not retries_fast(world, name)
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


def test_a_request_that_is_refused_permanently_is_not_forwarded_again(world):
    put(world, "x", world.loaded("b").key, b"no envelope")
    assert "a refused the request of b" in world.tend_step("x", "relay").text
    assert queued(world, "x") == []


def test_there_are_no_fast_retries_while_no_signer_is_known(fresh):
    fresh.node("x", mode="cloud")
    fresh.create("x")
    fresh.admit("c", "x")
    assert queued(fresh, "x") == [(Wanted.RELAY, "c", 0)]
    assert fresh.tend_step("x", "relay").text == "no signer is known yet"
    assert not retries_fast(fresh, "x")
    assert enrol.pending_requests(State(fresh.host("x"), fresh.loaded("x"))) == ()


def test_a_damaged_queue_does_not_prevent_a_join(world):
    queue = world.net.nodes["b"].paths.etcd_queue
    queue.write_bytes(b"{")
    world.admit("c", "b")
    assert {member.display for member in world.loaded("c").view.members} == set("abcx")
    messages = world.net.nodes["b"].console.said
    assert any("cannot forward the certificate request of c" in text for text in messages)


def bring(world, giver, taker, grant):
    node = world.loaded(giver)
    taken = find(node.view, taker)
    body = TakeGrant(grant=grant)
    return rpc.call(world.host(giver), node, taken, enrol.GRANT, body, TakeGrantAnswer).body


def test_a_delivered_grant_is_verified_and_never_replaces_an_existing_grant(world):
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


def test_the_channel_reports_whether_the_etcd_package_is_currently_installed(world):
    """The channel keeps running while keel-overlay-etcd is installed or removed."""
    node = world.loaded("a")
    found = []
    for installed in (True, False, True):
        world.net.nodes["b"].overlay_etcd_installed = installed
        answers = probe_capable(State(world.host("a"), node))
        found += [one.capability for member, one in answers.items() if member.display == "b"]
    assert found == [Capability.ETCD, Capability.NONE, Capability.ETCD]


def test_a_node_reserved_by_another_member_rejects_a_first_root_from_its_inviter(world):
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


@pytest.mark.simulated_hours
def test_a_join_succeeds_while_the_signer_is_busy_and_the_grant_follows(world):
    host, handlers, clock = world.host("a"), etcd_hooks.handlers(), world.net.clock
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
    assert "too many join requests" in (joined.etcd.note or "")
    world.settle()
    world.timers("a", "c")
    assert granted(world, "c")
