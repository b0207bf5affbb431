"""The output of wg and ip, and the plan for an interface's peers."""

import json
from datetime import UTC, datetime
from ipaddress import IPv6Interface

import pytest
from hypothesis import given, strategies as st

from keel.mesh.wireguard.wg_config import LinkFacts, parse_dump, parse_link, plan_peers
from keel.ports import WgPeer
from keel.results.errors import BadValue
from keel.values.types import Endpoint, Secret
from tests.cases import cases
from tests.wireguard.wgconf_kit import PUBLIC, make_address, make_device, make_key, make_state

ROAMED = Endpoint.parse("198.51.100.9:4000")


def make_peer(number, **over):
    fields: dict[str, object] = {"key": make_key(number), "allowed": make_address(number)}
    return WgPeer(**(fields | over))  # type: ignore[arg-type]


# the output of wg and ip


def test_a_dump_is_parsed_and_the_private_key_is_not_in_it():
    private = make_key(77)
    text = (
        f"{private}\t{make_key(200)}\t51820\toff\n"
        f"{make_key(1)}\t(none)\t203.0.113.1:51820\tfd00:1:2::1/128\t1767225600\t10\t20\t10\n"
        f"{make_key(2)}\t(hidden)\t[2001:db8::1]:7\tfd00:1:2::2/128,10.0.0.0/8\t0\t0\t0\toff\n"
        f"{make_key(3)}\t(none)\t(none)\t(none)\t0\t0\t0\t25\n"
        f"{make_key(4)}\t(none)\t[fe80::1%eth0]:7\t(none)\t0\t0\t0\toff\n"
    )
    dump = parse_dump(text)
    assert dump == (
        make_key(200),
        51820,
        (
            make_state(
                1,
                latest_handshake=datetime(2026, 1, 1, tzinfo=UTC),
                received_bytes=10,
            ),
            make_state(
                2,
                endpoint=Endpoint.parse("[2001:db8::1]:7"),
                allowed=("fd00:1:2::2/128", "10.0.0.0/8"),
                keepalive_seconds=0,
                has_preshared=True,
            ),
            make_state(3, endpoint=None, allowed=(), keepalive_seconds=25),
            make_state(4, endpoint=None, allowed=(), keepalive_seconds=0),
        ),
    )
    assert private not in repr(dump)


def test_an_interface_without_a_key_has_none():
    assert parse_dump("(none)\t(none)\t0\toff\n") == (None, 0, ())


NO_PEER = "(none)\t(none)\t0\toff\n"


@cases(
    "text",
    {
        "nothing": "",
        "too few fields": "a\tb\n",
        "not a key": "(none)\tshort\t0\toff\n",
        "not a port": "(none)\t(none)\tx\toff\n",
        "peer of one field": f"{NO_PEER}x\n",
        "endpoint that is a name": (
            f"{NO_PEER}{make_key(1)}\t(none)\thost:1\t(none)\t0\t0\t0\toff\n"
        ),
    },
)
def test_malformed_output_of_wg_is_rejected(text):
    with pytest.raises(BadValue):
        parse_dump(text)


def _link(**over):
    return {
        "ifname": "keel0",
        "flags": ["POINTOPOINT", "NOARP", "UP", "LOWER_UP"],
        "mtu": 1280,
        "linkinfo": {"info_kind": "wireguard"},
        "addr_info": [
            {"family": "inet", "local": "10.0.0.1", "prefixlen": 8, "scope": "global"},
            {"family": "inet6", "local": "fd00:1:2::1", "prefixlen": 128, "scope": "global"},
            {"family": "inet6", "local": "fe80::1", "prefixlen": 64, "scope": "link"},
        ],
    } | over


def test_a_link_is_parsed_with_its_global_addresses_only():
    assert parse_link(json.dumps([_link()])) == LinkFacts(
        mtu=1280, up=True, kind="wireguard", addresses=(IPv6Interface("fd00:1:2::1/128"),)
    )


def test_a_link_without_a_kind_or_addresses_is_parsed():
    link = {"mtu": 1500, "flags": []}
    assert parse_link(json.dumps([link])) == LinkFacts(mtu=1500, up=False, kind="", addresses=())


@cases(
    "text",
    {
        "nothing": "",
        "not JSON": "{",
        "no link": "[]",
        "two links": json.dumps([_link(), _link()]),
        "no MTU": json.dumps([_link(mtu=None)]),
        "no flags": json.dumps([{"mtu": 1}]),
        "a string": json.dumps(["keel0"]),
        "link info is a list": json.dumps([_link(linkinfo=[])]),
    },
)
def test_malformed_output_of_ip_is_rejected(text):
    with pytest.raises(BadValue):
        parse_link(text)


# all peers


@cases(
    "wanted, there, changes",
    {
        "nothing": ([], [], ()),
        "a new peer": ([make_peer(1)], [], (make_peer(1),)),
        "with an endpoint": ([make_peer(1, endpoint=PUBLIC)], [], (make_peer(1, endpoint=PUBLIC),)),
        "one too many": ([], [make_state(1)], (make_key(1),)),
        "as wanted, endpoint learned": ([make_peer(1)], [make_state(1)], ()),
        "roamed": ([make_peer(1, endpoint=PUBLIC)], [make_state(1, endpoint=ROAMED)], ()),
        "endpoint not known yet": (
            [make_peer(1, endpoint=PUBLIC)],
            [make_state(1, endpoint=None)],
            (make_peer(1, endpoint=PUBLIC),),
        ),
        "another keepalive, roamed endpoint left alone": (
            [make_peer(1, endpoint=PUBLIC, keepalive_seconds=25)],
            [make_state(1, endpoint=ROAMED)],
            (make_peer(1, keepalive_seconds=25),),
        ),
        "a preshared key": (
            [make_peer(1, preshared=Secret(b"p" * 32))],
            [make_state(1)],
            (make_peer(1, preshared=Secret(b"p" * 32)),),
        ),
        "no preshared key": ([make_peer(1)], [make_state(1, has_preshared=True)], (make_peer(1),)),
        "another key takes over the address and the endpoint": (
            [make_peer(2, allowed=make_address(1))],
            [make_state(1)],
            (make_key(1), make_peer(2, allowed=make_address(1), endpoint=PUBLIC)),
        ),
        "an address moves on, and who had it keeps its endpoint": (
            [make_peer(2, allowed=make_address(1)), make_peer(1, allowed=make_address(3))],
            [make_state(1)],
            (
                make_key(1),
                make_peer(2, allowed=make_address(1)),
                make_peer(1, allowed=make_address(3), endpoint=PUBLIC),
            ),
        ),
        "allowed too much": (
            [make_peer(1)],
            [make_state(1, allowed=("fd00:1:2::1/128", "10.0.0.0/8"))],
            (make_peer(1),),
        ),
        "two exchange addresses, and keep their endpoints": (
            [make_peer(1, allowed=make_address(2)), make_peer(2, allowed=make_address(1))],
            [make_state(1), make_state(2, endpoint=ROAMED)],
            (
                make_key(1),
                make_key(2),
                make_peer(1, allowed=make_address(2), endpoint=PUBLIC),
                make_peer(2, allowed=make_address(1), endpoint=ROAMED),
            ),
        ),
    },
)
def test_the_plan_has_the_changes_that_lead_to_the_wanted_peers(wanted, there, changes):
    assert plan_peers(wanted, there) == changes


NUMBERS = st.integers(min_value=1, max_value=6)
ENDPOINTS = st.sampled_from([None, PUBLIC, ROAMED])


@st.composite
def matchings(draw):
    """Generate a mapping from keys to distinct addresses."""
    keys = draw(st.lists(NUMBERS, unique=True))
    addresses = draw(st.permutations(range(1, 7)))
    return dict(zip(keys, addresses, strict=False))


def _apply(change, device):
    """Simulate `wg set`, and assert that no peer takes an address from another peer."""
    peers = {peer.key: peer for peer in device.peers}
    match change:
        case str():
            del peers[change]
        case peer:
            assert all(
                f"{peer.allowed}/128" not in one.allowed
                for key, one in peers.items()
                if key != peer.key
            )
            there = peers.get(peer.key)
            learned = there.endpoint if there is not None else None
            peers[peer.key] = make_state(
                1,
                key=peer.key,
                endpoint=peer.endpoint or learned,
                allowed=(f"{peer.allowed}/128",),
                keepalive_seconds=peer.keepalive_seconds,
                has_preshared=peer.preshared is not None,
            )
    return make_device(*peers.values())


@given(wanted=matchings(), there=matchings(), endpoint=ENDPOINTS, known=ENDPOINTS)
def test_no_step_of_a_plan_takes_a_peers_address_and_a_rerun_from_any_step_converges(
    wanted, there, endpoint, known
):
    peers = [
        make_peer(key, allowed=make_address(address), endpoint=endpoint)
        for key, address in wanted.items()
    ]
    device = make_device(
        *(
            make_state(key, allowed=(f"{make_address(address)}/128",), endpoint=known)
            for key, address in there.items()
        )
    )
    started = device
    plan = plan_peers(peers, device.peers)
    assert len(plan) <= len(wanted) * 2 + len(there)
    for change in plan:
        assert plan_peers(peers, device.peers) != ()
        device = _apply(change, device)
        rerun = device
        for again in plan_peers(peers, device.peers):
            rerun = _apply(again, rerun)
        assert _allowed(rerun) == {
            make_key(k): (f"{make_address(a)}/128",) for k, a in wanted.items()
        }
    assert plan_peers(peers, device.peers) == ()
    untouched = {k for k, a in wanted.items() if there.get(k) == a}
    touched = {one if isinstance(one, str) else one.key for one in plan}
    if not (known is None and endpoint is not None):
        assert not {make_key(k) for k in untouched} & touched
    for peer in device.peers:
        before = next((each for each in started.peers if each.key == peer.key), None)
        if before is not None and before.endpoint is not None:
            assert peer.endpoint == before.endpoint


def _allowed(device):
    return {peer.key: peer.allowed for peer in device.peers}
