"""Joins the members' signed declarations with their reports. Pure.

Invariants:
* (I1) An instance exists only if its member has declared the service in the roster, and has only
  that member's own addresses. No report and no key in etcd can change that.
"""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address

from msgspec import Struct

from keel.mesh.membership import ipv4_addresses
from keel.mesh.membership.members import Member
from keel.mesh.node.snapshot import Node
from keel.mesh.services.reports import BY_IPV4, BY_IPV6, Health, Listing
from keel.values.record_types import StateRecord
from keel.values.types import NodeName, SigningKey


class Seen(StateRecord, frozen=True, kw_only=True):
    """/run/keel/services.json: what this node's registrar knows. Only a change is written."""

    listings: Mapping[SigningKey, Listing] = {}  # with that of this node
    names_problem: str | None = None
    registry_problem: str | None = None


class Instance(Struct, frozen=True, kw_only=True):
    service: NodeName
    port: int
    member: Member
    ipv4: IPv4Address | None  # None unless this node has an address in the same range
    health: Health

    @property
    def serves_ipv6(self) -> bool:
        return self.health in BY_IPV6

    @property
    def serves_ipv4(self) -> bool:
        return self.health in BY_IPV4 and self.ipv4 is not None

    @property
    def is_healthy(self) -> bool:
        """Whether this node can use the instance."""
        return self.serves_ipv6 or self.serves_ipv4


def are_declared(node: Node) -> bool:
    return not node.is_removed and any(member.facts.services for member in node.view.members)


def by_service(node: Node, listings: Mapping[SigningKey, Listing]) -> dict[str, list[Instance]]:
    """Return all declared instances (I1). This node's is first, and then those of its site."""
    found: dict[str, list[Instance]] = {}
    for instance in _all(node, listings) if are_declared(node) else ():
        found.setdefault(instance.service, []).append(instance)
    return dict(sorted(found.items()))


def _all(node: Node, listings: Mapping[SigningKey, Listing]) -> Iterator[Instance]:
    ipv4 = ipv4_addresses.announced(node.mesh, node.view, node.key)
    site = node.me.site if node.me else None
    members = sorted(node.view.members, key=lambda one: (one.key != node.key, one.site != site))
    for member in members:
        for declared in member.facts.services:
            yield Instance(
                service=declared.name,
                port=declared.port,
                member=member,
                ipv4=ipv4.get(member.key),
                health=listings.get(member.key, {}).get(declared.name, Health.SILENT),
            )
