"""Keeps the relayed paths when the members' relay numbers change. Pure.

An admission can arrive after later admissions, for example from an interrupted join. The later
members then get other numbers (keel.mesh.reach.relay_addresses). A relayed path works only while
both ends and the relay use the same numbers. So a member applies new numbers at once, and passes
the admission on.
"""

from collections.abc import Iterator, Mapping, Sequence

from keel.mesh.membership.roster import Roster
from keel.mesh.reach import relay_addresses
from keel.ports import WgPeerState
from keel.values.types import Endpoint, WgKey


def has_happened(before: Roster, after: Roster) -> bool:
    """Whether a key has another number than before. An ordinary join only adds a number."""
    if before is after:
        return False
    return not relay_addresses.numbers(before).items() <= relay_addresses.numbers(after).items()


def new_endpoints(
    peers: Sequence[WgPeerState], numbers: Mapping[WgKey, int]
) -> Iterator[tuple[WgKey, Endpoint]]:
    """Yield each peer that needs another endpoint to keep its relay.

    The allowed networks of `peers` still show the old numbers, and `numbers` has the new numbers.
    """
    members = [peer for peer in peers if peer.key in numbers]
    owners = {network: peer.key for peer in members for network in peer.allowed}
    for peer in members:
        if peer.endpoint is None or not relay_addresses.is_relayed(peer.endpoint):
            continue
        old_number = relay_addresses.relay_number(peer.endpoint)
        relay = owners.get(str(relay_addresses.relay_network(old_number)))
        if relay is None:
            continue
        address = relay_addresses.through(numbers[relay], numbers[peer.key])
        if address != peer.endpoint.host:
            yield peer.key, Endpoint(host=address, port=peer.endpoint.port)
