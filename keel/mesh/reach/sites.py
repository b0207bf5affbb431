"""Groups the members into sites, which are the machines that can fail together. Pure.

Invariants:
* Members with the same `node.site` share a site. Members with different ones never do.
* The other members share a site if they are heard from one public address. A private address says
  nothing, because many networks use the same one.
* Such members belong to a named site if it is the only named site at their address. So a new
  machine at a named site counts for that site before anyone has edited its spec.
* A site is only a basis for advice. It never decides who votes.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from keel.mesh.invite.fallback import public
from keel.mesh.membership.members import Member
from keel.mesh.reach.tolerance import Keys, Topology
from keel.values.types import Endpoint, SigningKey

Addresses = Mapping[SigningKey, set[str]]


class Site(Struct, frozen=True, kw_only=True):
    members: tuple[Member, ...]  # Sorted by name.
    name: str | None = None
    guessed_from: str | None = None  # The shared address, if a member is here only by a guess.

    @property
    def keys(self) -> Keys:
        return Keys(member.key for member in self.members)

    @property
    def member_names(self) -> tuple[str, ...]:
        return tuple(member.display for member in self.members)


def public_addresses(topology: Topology, last_heard: Mapping[SigningKey, Endpoint]) -> Addresses:
    """Return the public addresses from which each member's packets arrive.

    For a member that no node hears now, the address is taken from `last_heard`.
    """
    heard = defaultdict(list)
    for report in topology.reports.values():
        for path in report.values():
            if path.endpoint is not None:
                heard[path.member].append(path.endpoint)
    sources = {key: [endpoint] for key, endpoint in last_heard.items()} | heard
    return {
        key: {str(endpoint.host) for endpoint in public(endpoints) if not endpoint.is_special()}
        for key, endpoints in sources.items()
    }


def group(members: Collection[Member], addresses: Addresses) -> tuple[Site, ...]:
    """Return the sites, sorted by their members' names. Each member is at exactly one site."""
    stated = {member.key: member.site for member in members}
    named = defaultdict(list)
    for member in members:
        if name := stated[member.key]:
            named[name].append(member)
    groups: list[tuple[str | None, list[Member]]] = []
    for neighbors, own in _by_address([m for m in members if not stated[m.key]], addresses):
        names = {name for key, name in stated.items() if name and own & addresses.get(key, set())}
        if len(names) == 1:  # The members at this address belong to its only named site.
            named[names.pop()] += neighbors
        else:
            groups.append((None, neighbors))
    sites = (_site(name, found, addresses) for name, found in (*groups, *named.items()))
    return tuple(sorted(sites, key=lambda site: site.member_names))


def _by_address(
    members: Iterable[Member], addresses: Addresses
) -> list[tuple[list[Member], set[str]]]:
    """Return groups with their addresses. A member with two addresses may connect two groups."""
    groups: list[tuple[list[Member], set[str]]] = []
    for member in members:
        together, own = [member], set(addresses.get(member.key, ()))
        apart = []
        for neighbors, theirs in groups:
            if own & theirs:
                together += neighbors
                own |= theirs
            else:
                apart.append((neighbors, theirs))
        groups = [*apart, (together, own)]
    return groups


def _site(name: str | None, members: list[Member], addresses: Addresses) -> Site:
    shared = (
        address
        for member in members
        if member.site is None
        for address in addresses.get(member.key, ())
        if any(address in addresses.get(other.key, ()) for other in members if other is not member)
    )
    by_name = tuple(sorted(members, key=lambda member: member.display))
    return Site(members=by_name, name=name, guessed_from=min(shared, default=None))
