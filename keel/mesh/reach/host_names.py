"""Decides when the host names in the members' endpoints are resolved, for dynamic DNS.

Each member resolves the names of the other members, because a record with a new address cannot
reach a member that has lost its path. The sync's sandbox reaches no name server, so the sync starts
a separate unit, which runs keel.mesh.reach.host_names_lookup.
"""

from collections.abc import Collection, Mapping

from keel.mesh.node import last_pass, resolved_names, store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book
from keel.places.unit_names import RESOLVE_UNIT
from keel.ports import Host
from keel.results.errors import ProcFailed
from keel.results.outcome import Row
from keel.spec.model import Spec

REFRESH_SECONDS = 270.0  # every fifth sync


def by_member(host: Host, spec: Spec, node: Node) -> Mapping[str, tuple[str, ...]]:
    """Return the endpoints of the form HOST-NAME:PORT by member name, including this node's."""
    known = address_book.load(host)
    names = {member.display: known.of(member.key).host_names for member in store.others(node)}
    names[node.name] = spec.network.wireguard.host_names
    return {member: names[member] for member in sorted(names) if names[member]}


def failures(host: Host, spec: Spec, node: Node) -> Mapping[str, Mapping[str, str]]:
    """Return by member name the endpoints whose last lookup has failed, each with the reason."""
    lookups = resolved_names.load(host)
    problems = {name: lookup.problem for name, lookup in lookups.items() if lookup.problem}
    return {
        member: {name: problems[name] for name in names if name in problems}
        for member, names in by_member(host, spec, node).items()
        if not problems.keys().isdisjoint(names)
    }


def start_lookup(host: Host, spec: Spec, node: Node, *, unreached: Collection[str]) -> None:
    """Start the resolver if a lookup is due. `unreached` has the members that did not respond."""
    if not _is_due(host, spec, node, unreached):
        return
    try:
        host.units.start(RESOLVE_UNIT, block=False)
    except ProcFailed as error:
        host.console.say(f"Failed to start {RESOLVE_UNIT}: {error.summary()}")


def plan(host: Host, spec: Spec, node: Node) -> Row:
    why = f"start {RESOLVE_UNIT} to look up the host names in the members' endpoints"
    return _is_due(host, spec, node, unreached=()), "start", RESOLVE_UNIT, why


def _is_due(host: Host, spec: Spec, node: Node, unreached: Collection[str]) -> bool:
    names = by_member(host, spec, node)
    if not names:
        return False
    wanted = {name for of_member in names.values() for name in of_member}
    return (
        wanted != resolved_names.load(host).keys()
        or not names.keys().isdisjoint(unreached)
        or last_pass.age(host, host.paths.names_resolved) >= REFRESH_SECONDS
    )
