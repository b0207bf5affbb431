"""Reads what this node's registrar knows, for the status. A mesh without services costs no call."""

from collections.abc import Mapping

from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.services import declarations, instances
from keel.mesh.services.instances import Seen
from keel.mesh.services.reports import PASSING, Listing
from keel.places.unit_names import REGISTRAR_UNIT
from keel.ports import Host, attempts
from keel.spec.model import Spec
from keel.values.types import SigningKey

LISTING_SECONDS = (
    8.0  # A dead member, or a check that fails, delays `keel spec apply` by this time.
)


def seen(host: Host, node: Node) -> Seen | None:
    """The file of a registrar that has ended is outdated."""
    if instances.are_declared(node) and host.units.state(REGISTRAR_UNIT).active == "active":
        return store.load_optional(host, Seen, host.paths.services_seen)
    return None


def await_listing(host: Host, spec: Spec, node: Node) -> Listing:
    """Wait until the running programs have their names on all members. Return their health."""
    states = host.units.states(*(service.unit for service in spec.services.values()))
    running = [name for name, one in zip(spec.services, states, strict=True) if one.main_pid]
    partners = {member.key for member in store.others(node) if member.facts.has_registrar}
    own: Listing = {}
    for _ in attempts(host.clock, LISTING_SECONDS, pause=0.2):
        listings = (store.load_optional(host, Seen, host.paths.services_seen) or Seen()).listings
        own = listings.get(node.key, {})
        is_known = own.keys() == spec.services.keys() and partners <= listings.keys()
        if is_known and PASSING.issuperset(own[name] for name in running):
            break
        host.console.waiting("Waiting for the services' names")
    return own


def units(
    host: Host, spec: Spec, node: Node, found: Seen | None
) -> Mapping[SigningKey, Mapping[str, str]]:
    """Return the services' units on each member that reports a fault, for the hints."""
    listings = found.listings.items() if found else ()
    declared = {
        key: spec.services if key == node.key else declarations.services_of(host, key)
        for key, listing in listings
        if not PASSING.issuperset(listing.values())
    }
    return {key: {name: one.unit for name, one in its.items()} for key, its in declared.items()}
