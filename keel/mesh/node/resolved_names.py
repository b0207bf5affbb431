"""Reads /var/lib/keel/mesh/host-names.json: the last known addresses of endpoints with host names.

keel.mesh.reach.host_names_lookup writes the file. The file survives a reboot, because the name
server may not be reachable at first. A damaged file counts as empty.
"""

from collections.abc import Mapping, Sequence

from keel.mesh.node import store
from keel.ports import Host
from keel.values.record_types import StateRecord
from keel.values.types import Endpoint


class Lookup(StateRecord, frozen=True, kw_only=True):
    """`problem` says why the last lookup failed. `endpoints` are then from an earlier lookup."""

    endpoints: tuple[Endpoint, ...] = ()
    problem: str | None = None


class Lookups(StateRecord, frozen=True, kw_only=True):
    names: Mapping[str, Lookup] = {}  # by HOST-NAME:PORT


def load(host: Host) -> Mapping[str, Lookup]:
    return (store.load_optional(host, Lookups, host.paths.resolved_names) or Lookups()).names


def endpoints_of(host: Host, host_names: Sequence[str]) -> tuple[Endpoint, ...]:
    """Return the known addresses of these names. Without names, the file is not read."""
    lookups = load(host) if host_names else {}
    known = (lookups[name] for name in host_names if name in lookups)
    return tuple(endpoint for lookup in known for endpoint in lookup.endpoints)
