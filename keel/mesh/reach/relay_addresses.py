"""Computes the addresses with which members relay packets for each other. Pure.

Each member has a number. The IPv4 address 245.0.0.0 + (R << 12) + N means "member N through member
R". With R = 0 it is N's own address on the mesh's interface. To reach N through R, a member uses
that address as N's WireGuard endpoint. The range is reserved, so no real network uses it. The
addresses are IPv4, because Debian 13's wireguard-go loses IPv6 packets that follow IPv4 ones.
"""

from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Network

from keel.mesh.membership.records import Admission
from keel.mesh.membership.roster import Roster
from keel.values.types import RELAY_NETWORK, Endpoint, SigningKey

NUMBER_BITS = 12  # A roster keeps at most 1024 admissions.
UNUSED_NUMBER = (1 << NUMBER_BITS) - 1


def numbers(roster: Roster) -> Mapping[SigningKey, int]:
    """Number all keys that were ever admitted: the founder is 1, then by time of admission.

    Members with equal rosters compute equal numbers. A removal changes no number.
    """
    admitted = sorted((body.time, body.ed25519) for body in roster.bodies(Admission))
    keys = dict.fromkeys((roster.founding.genesis.ed25519, *(key for _, key in admitted)))
    return {key: number for number, key in enumerate(keys, 1)}


def own_address(number: int) -> IPv4Address:
    return RELAY_NETWORK[number]


def through(relay: int, member: int) -> IPv4Address:
    return RELAY_NETWORK[relay << NUMBER_BITS | member]


def relay_network(relay: int) -> IPv4Network:
    """Return the addresses of all members through this relay."""
    return IPv4Network((through(relay, 0), 32 - NUMBER_BITS))


def allowed_networks(number: int) -> tuple[IPv4Network, ...]:
    """Return the sources that a member may use: its own address, and the packets that it relays."""
    return IPv4Network(own_address(number)), relay_network(number)


def is_relayed(endpoint: Endpoint | None) -> bool:
    return endpoint is not None and endpoint.host in RELAY_NETWORK


def relay_number(endpoint: Endpoint) -> int:
    return (int(endpoint.host) - int(RELAY_NETWORK.network_address)) >> NUMBER_BITS


def relay_of(roster: Roster, endpoint: Endpoint) -> SigningKey | None:
    """Return the relay in a relayed endpoint, or None if no key has that number."""
    relay = relay_number(endpoint)
    return next((key for key, number in numbers(roster).items() if number == relay), None)
