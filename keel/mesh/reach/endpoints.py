"""Lists the endpoints at which a member might be reachable without a relay.

Invariants:
* No listed endpoint is unspecified, a loopback, broadcast, multicast or link-local address, an
  address in the mesh, or a relay address. So neither a record nor the address book can direct the
  tunnel into itself.
"""

from collections.abc import Mapping

from keel.mesh.node import resolved_names, store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book
from keel.mesh.reach.usable_endpoints import (
    is_usable as is_usable,
    published_endpoints as published_endpoints,
    usable,
)
from keel.ports import Host
from keel.values.types import Endpoint, SigningKey


def direct_endpoints(host: Host, node: Node) -> Mapping[SigningKey, tuple[Endpoint, ...]]:
    """Return the direct endpoints of each other member, in the order in which they are tried.

    The order is: given by the operator, last heard at, published by the member, resolved from the
    member's host names, and seen by other members.
    """
    book = address_book.load(host)
    endpoints = {}
    for member in store.others(node):
        known = book.of(member.key)
        candidates = (
            known.manual,
            known.heard_at,
            *member.endpoints,
            *resolved_names.endpoints_of(host, known.host_names),
            *known.seen.values(),
        )
        endpoints[member.key] = usable(node, candidates)
    return endpoints


def advertised_endpoints(host: Host, node: Node) -> Mapping[SigningKey, tuple[Endpoint, ...]]:
    """Return the endpoints that each other member or the operator has named.

    An endpoint that was only observed may be a NAT router that is open to one sender.
    """
    book = address_book.load(host)
    endpoints = {}
    for member in store.others(node):
        known = book.of(member.key)
        resolved = resolved_names.endpoints_of(host, known.host_names)
        endpoints[member.key] = usable(node, (known.manual, *member.endpoints, *resolved))
    return endpoints
