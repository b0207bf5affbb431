"""Clocks jump to 1970 or ten years ahead. Once they are corrected, the nodes work normally."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address

import pytest

from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import files
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.monitoring.deciding.liveness import Liveness, PeerSample
from keel.mesh.monitoring.observing import status
from keel.mesh.reconcile import sync
from keel.ports import WgPeerState
from keel.results.errors import KeelError, Refused
from keel.values.record_types import replace
from keel.values.types import WgKey
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.etcd.cluster.bootstrap_kit import two_and_one_invited
from tests.flow.world import World

YEARS = timedelta(days=3650)
LEAPS = {"1970": datetime(1970, 1, 1, tzinfo=UTC) - datetime(2026, 1, 1, tzinfo=UTC), "+10y": YEARS}


pair = given(two_and_one_invited)


def leap(world, by, *names):
    for name in names:
        world.net.nodes[name].clock.wrong_by = by


def right(world):
    leap(world, timedelta(), *world.net.nodes)


def invites(world):
    return [one.phase for one in load_invites(world.host("a"))]


def refused(world, token):
    with pytest.raises(Refused) as caught:
        world.join("c", token)
    return caught.value.rule


@pytest.mark.parametrize("by", LEAPS.values(), ids=LEAPS)
@pytest.mark.parametrize("boots", [False, True], ids=["runs", "boots"])
@pytest.mark.simulated_hours
def test_an_invite_outlives_a_leap_of_its_inviters_clock(pair, by, boots):
    if boots:
        pair.net.nodes["a"].power_off()
    leap(pair, by, "a")
    if boots:
        pair.boot("a")
        pair.settle()
    assert refused(pair, pair.tokens["c"]) == "join-clock"
    pair.timers("a", "b", rounds=3)
    assert invites(pair)[-1] is InvitePhase.UNUSED
    right(pair)
    pair.timers("a", "b")
    pair.join("c", pair.tokens["c"])
    pair.rest(*"abc")
    assert pair.formed("abc")


@arranged
def left_alone(scratch):
    """b has joined with an invite from a, and has left again. Another invite is still open."""
    world = World(scratch)
    for name in "abc":
        world.node(name, mode="cloud")
    world.create("a")
    world.tokens["b"] = world.invite("a")
    world.join("b", world.tokens["b"])
    world.settle()
    world.leave("b")
    world.settle()
    world.tokens["c"] = world.invite("a")
    return world


def boots_ahead(world, *, ntp=False, seconds=0.0):
    """Boot a with its clock two days ahead, and run its timers after `seconds` of uptime."""
    a = world.net.nodes["a"]
    a.power_off()
    leap(world, timedelta(days=2), "a")
    a.machine.ntp = ntp
    world.boot("a")
    world.net.clock.leap(seconds)
    world.timers("a", rounds=2)


def test_a_lone_inviter_that_boots_with_a_fast_clock_keeps_its_invites_at_first(tmp_path):
    world = left_alone(tmp_path)
    boots_ahead(world)
    right(world)
    world.timers("a")
    assert sorted(invites(world)) == [InvitePhase.SPENT, InvitePhase.UNUSED]
    assert refused(world, world.tokens["b"]) == "join-spent"
    world.join("c", world.tokens["c"])


@pytest.mark.parametrize(
    ("ntp", "seconds"),
    [pytest.param(True, 0.0, id="NTP agrees"), pytest.param(False, 3600.0, id="NTP never comes")],
)
def test_a_lone_inviter_trusts_its_clock_once_ntp_agrees_or_after_an_hour(tmp_path, ntp, seconds):
    world = left_alone(tmp_path)
    boots_ahead(world, ntp=ntp, seconds=seconds)
    assert invites(world) == []


@pytest.mark.parametrize("boots", [False, True], ids=["runs", "boots"])
@pytest.mark.simulated_hours
def test_the_grant_of_a_claim_outlives_a_leap_of_the_inviters_clock(pair, boots):
    pair.net.lose("request", source="c", path="/v1/hello", count=999)
    with pytest.raises(KeelError):
        pair.join("c", pair.tokens["c"])
    if boots:
        pair.net.nodes["a"].power_off()
    leap(pair, YEARS, "a")
    if boots:
        pair.net.cut("a", "b")  # no member can tell a the correct time
        pair.boot("a")
        pair.settle()
    pair.tend("a")
    pair.sync("a")
    pair.tend("a")
    pair.net.heal()
    right(pair)
    pair.net.losses.clear()
    pair.join("c", pair.tokens["c"])
    pair.rest(*"abc")
    assert pair.formed("abc")
    ledger = files.load_ledger(pair.host("a"))
    assert Reason.CESSATION not in {one.reason for one in ledger.revoked.values()}


def test_a_member_whose_clock_was_ahead_reconnects_from_a_new_address(world):
    """b is behind NAT, so only b can start a handshake.

    Its new handshakes have older timestamps than the last one that WireGuard on a has seen.
    """
    for name in "ab":
        world.node(name, mode="cloud", behind_nat=name == "b")
    world.create("a")
    world.admit("b")
    leap(world, YEARS, "b")
    world.timers(rounds=3)
    world.net.nodes["b"].power_off()
    world.net.nodes["b"].move(IPv4Address("198.51.100.7"))
    right(world)
    world.boot("b")
    world.timers(rounds=6)
    (seen,) = status.collect(world.host("a"), world.spec("a")).members
    assert seen.state is Liveness.UP


NOW = datetime(2026, 5, 4, tzinfo=UTC)
SHAKEN = WgPeerState(
    key=WgKey("k"),
    endpoint=None,
    allowed=(),
    latest_handshake=NOW,
    received_bytes=0,
    keepalive_seconds=10,
    has_preshared=False,
)


@cases(
    "shaken, heard, silent",
    {
        "a handshake just now": (timedelta(seconds=100), None, False),
        "a handshake long ago": (timedelta(seconds=180), None, True),
        "a handshake of a clock that was ahead": (-YEARS, None, True),
        "the same, and packets come": (-YEARS, 100.0, False),
        "the clock is ahead, and packets come": (YEARS, 100.0, False),
        "both long ago": (YEARS, 180.0, True),
        "never": (None, None, True),
    },
)
def test_a_peer_is_silent_only_if_its_handshake_and_its_last_answer_are_old(shaken, heard, silent):
    state = replace(SHAKEN, latest_handshake=None if shaken is None else NOW - shaken)
    at = None if heard is None else 1000.0 - heard
    sample = PeerSample(received_bytes=1, sampled_at=990.0, heard_after=at, heard_before=at)
    assert sync.is_silent(state, sample, now=NOW, monotonic=1000.0) is silent


def test_a_peer_that_sends_packets_but_no_answer_is_silent():
    """The packets are the peer's attempts at a handshake, on a link that works in one direction."""
    sample = PeerSample(received_bytes=1, sampled_at=990.0, heard_after=930.0, heard_before=990.0)
    state = replace(SHAKEN, latest_handshake=None)
    assert sync.is_silent(state, sample, now=NOW, monotonic=1000.0)


def test_an_expired_invite_stays_expired_when_all_clocks_go_back(pair):
    token = pair.invite("a", life=timedelta(minutes=10))
    pair.timers("a", "b", seconds=3600)
    pair.sync("a")
    leap(pair, timedelta(minutes=-58), *"abc")
    assert refused(pair, token) == "join-expired"
