"""Which endpoint the path finder tries at each check."""

from datetime import UTC, datetime, timedelta

from keel.mesh.reach import path_policy
from keel.mesh.reach.path_policy import CHECK_SECONDS, Attempt, Candidates, Track
from keel.values.types import Endpoint
from tests.cases import cases
from tests.wireguard.wgconf_kit import make_state

NOW = datetime(2026, 1, 1, 0, 5, tzinfo=UTC)
IN_WINDOW = datetime(2026, 1, 1, 0, 10, 30, tzinfo=UTC)
HOME, OTHER, SEEN, MANUAL = (Endpoint.parse(f"203.0.113.{number}:1") for number in range(1, 5))
RELAY, SPARE, LOST = (Endpoint.parse(f"245.0.{number}.3:1") for number in (16, 32, 48))
IPV6 = Endpoint.parse("[2001:db8::1]:1")
ALL = Candidates(direct=(HOME, OTHER, SEEN), seen=(SEEN,), relayed=(RELAY, SPARE))
NO_RELAY = Candidates(direct=(HOME, OTHER, SEEN), seen=(SEEN,))


def attempts(track, candidates, count, *, session=False, now=NOW, is_heard=False):
    """Return the attempts of the next checks."""
    found = []
    for number in range(count):
        peer = make_state(
            1,
            endpoint=track.heard_at,
            received_bytes=track.received_bytes + is_heard,
            latest_handshake=now - timedelta(seconds=number % 2) if session else None,
        )
        track = path_policy.observe(track, peer, now)
        found.append(path_policy.next_attempt(track, peer, candidates, now))
    return found


def endpoints(found):
    return [attempt and attempt.endpoint for attempt in found]


@cases(
    "received, handshake, is_heard",
    {
        "a session": (100, NOW, True),
        "an expired session": (100, NOW - timedelta(minutes=3), False),
        "a handshake from before the clock was set back": (100, NOW + timedelta(hours=1), False),
        "no packet": (0, None, False),
    },
)
def test_the_first_check_relies_on_the_session(received, handshake, is_heard):
    peer = make_state(1, received_bytes=received, latest_handshake=handshake)
    assert path_policy.observe(None, peer, NOW).is_direct is is_heard


def test_a_counter_that_was_reset_is_no_packet():
    track = path_policy.observe(Track(received_bytes=9, heard_at=HOME), make_state(1), NOW)
    assert track == Track(heard_at=HOME, quiet_checks=1)


def test_a_direct_peer_is_left_alone_whatever_the_hints_say():
    hints = Candidates(direct=(MANUAL, SEEN), seen=(SEEN,), relayed=(RELAY,))
    assert attempts(Track(heard_at=HOME), hints, 200, session=True, is_heard=True) == [None] * 200


def test_a_one_way_peer_is_renewed_at_each_other_endpoint_after_its_session_has_expired():
    track = Track(heard_at=HOME, handshake=NOW, session_checks=path_policy.SESSION_CHECKS)
    found = attempts(track, ALL, 39, is_heard=True)
    assert found[:34] == [None] * 34
    assert found[34:] == [
        Attempt(endpoint=each, renews=True) for each in (OTHER, SEEN, RELAY, SPARE, OTHER)
    ]


@cases(
    "new_bytes, is_doubtful",
    {"handshakes": (148, True), "two, and data": (296 + 112, True), "only data": (1312, False)},
)
def test_a_peer_that_repeats_its_handshake_is_doubtful(new_bytes, is_doubtful):
    track = Track(heard_at=HOME, handshake=NOW, session_checks=path_policy.SESSION_CHECKS)
    for _ in range(path_policy.DOUBTFUL_CHECKS):
        assert not track.is_doubtful
        received = track.received_bytes + new_bytes
        peer = make_state(1, endpoint=HOME, received_bytes=received, latest_handshake=NOW)
        track = path_policy.observe(track, peer, NOW)
    assert track.is_doubtful is is_doubtful


def test_a_one_way_peer_without_another_endpoint_is_left_alone():
    only = Candidates(direct=(HOME,))
    assert attempts(Track(heard_at=HOME), only, 9, is_heard=True) == [None] * 9


def test_a_handshake_ends_the_one_way_state_whatever_the_clock_shows():
    track = Track(heard_at=HOME, handshake=NOW, one_way_checks=9)
    peer = make_state(1, received_bytes=1, latest_handshake=NOW - timedelta(days=3))
    assert not track.is_direct
    assert path_policy.observe(track, peer, NOW).is_direct


def test_a_silent_peer_with_a_session_is_probed_and_keeps_its_endpoint():
    assert attempts(Track(heard_at=HOME), ALL, 5, session=True) == [
        *(None, None, None),
        Attempt(probes=(OTHER, RELAY), endpoint=HOME),
        Attempt(probes=(SEEN, SPARE), endpoint=HOME),
    ]


def test_a_new_peer_gets_a_relay_at_every_second_check():
    expected = [None, RELAY, HOME, SPARE, OTHER, SPARE, HOME, RELAY, SEEN]
    assert endpoints(attempts(Track(), ALL, 9)) == expected


@cases("heard_at, seconds", {"heard before": (HOME, 180), "never heard": (None, 30)})
def test_without_a_relay_the_other_endpoints_have_to_wait(heard_at, seconds):
    found = endpoints(attempts(Track(heard_at=heard_at), NO_RELAY, 40))
    held = int(seconds / CHECK_SECONDS)
    assert set(found[:held]) == {None, HOME}
    assert set(found[held : held + 4]) == {HOME, OTHER, SEEN}
    assert found[held : held + 4].count(HOME) == 2


@cases(
    "heard_at, candidates, expected",
    {
        "the operator's endpoint": (HOME, Candidates(direct=(MANUAL,), manual=MANUAL), MANUAL),
        "a relay that still responds": (RELAY, ALL, RELAY),
        "a lost relay, and another one responds": (LOST, ALL, HOME),
        "a lost relay, and no other one responds": (LOST, NO_RELAY, LOST),
        "only a relay is known": (None, Candidates(relayed=(RELAY,)), RELAY),
        "nothing is known": (None, Candidates(), None),
    },
)
def test_where_a_silent_peer_rests_between_probes(heard_at, candidates, expected):
    track = Track(heard_at=heard_at, quiet_checks=3)
    assert endpoints(attempts(track, candidates, 1, session=True)) == [expected]


def test_the_relay_that_was_used_last_is_probed_last():
    found = attempts(Track(heard_at=RELAY, quiet_checks=3), ALL, 2, session=True)
    assert [attempt.probes[-1] for attempt in found] == [SPARE, RELAY]


def test_every_second_probe_of_a_relayed_peer_goes_to_where_others_see_it():
    found = attempts(Track(heard_at=RELAY), ALL, 4, session=True, is_heard=True)
    assert [attempt.probes for attempt in found] == [(SEEN,), (HOME,), (SEEN,), (OTHER,)]
    assert set(endpoints(found)) == {RELAY}


def test_a_relayed_peer_is_not_probed_while_it_is_quiet():
    assert attempts(Track(heard_at=RELAY), ALL, 3) == [None] * 3


def test_a_relayed_peer_without_a_direct_endpoint_is_not_probed():
    assert attempts(Track(heard_at=RELAY), Candidates(relayed=(RELAY,)), 1, is_heard=True) == [None]


def test_after_five_minutes_a_relayed_peer_is_probed_for_one_minute_in_ten():
    old = Track(heard_at=RELAY, relayed_checks=54)
    assert attempts(old, ALL, 1, is_heard=True) == [None]
    assert attempts(old, ALL, 1, is_heard=True, now=IN_WINDOW) != [None]


def test_a_relay_that_is_not_heard_directly_is_replaced_at_any_time():
    (attempt,) = attempts(Track(heard_at=LOST, relayed_checks=54), ALL, 1, is_heard=True)
    assert attempt == Attempt(probes=(RELAY,), endpoint=LOST)


def test_a_working_relay_is_kept_if_the_members_have_different_ports():
    source = Endpoint(host=RELAY.host, port=2)
    track = Track(heard_at=source, relayed_checks=54)
    assert attempts(track, ALL, 2, is_heard=True) == [None, None]


def test_a_silent_peer_with_another_port_keeps_its_relay_and_probes_the_spare_first():
    source = Endpoint(host=RELAY.host, port=2)
    found = attempts(Track(heard_at=source, quiet_checks=3), ALL, 2, session=True)
    assert endpoints(found) == [source, source]
    assert [attempt.probes[-1] for attempt in found] == [SPARE, RELAY]


@cases(
    "tracks, expected",
    {
        "IPv6 is in use": ([Track(heard_at=IPV6)], (IPV6,)),
        "IPv6 was in use until a short outage": ([Track(heard_at=IPV6, quiet_checks=32)], (IPV6,)),
        "the outage is long": ([Track(heard_at=IPV6, quiet_checks=33)], (HOME, IPV6)),
        "IPv6 works in one direction": ([Track(heard_at=IPV6, one_way_checks=3)], (HOME, IPV6)),
        "a relay address does not count": ([Track(heard_at=RELAY), Track()], (HOME, IPV6)),
    },
)
def test_the_ip_versions_that_are_in_use(tracks, expected):
    assert path_policy.in_used_versions((HOME, IPV6), tracks) == expected
