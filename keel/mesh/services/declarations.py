"""Reads this node's copies of the other members' declarations.

keel.mesh.reconcile.service_copies writes them. A damaged copy counts as empty.
"""

from collections.abc import Mapping

from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import SpecError
from keel.spec.model import Service
from keel.spec.parse import READERS
from keel.values.record_types import StateRecord
from keel.values.types import NodeName, SigningKey


class Declarations(StateRecord, frozen=True, kw_only=True):
    """The stored copy, and the answer to the message `services`."""

    digest: str = ""
    services: Mapping[str, object] = {}  # that section of the member's spec


def load(host: Host, key: SigningKey) -> Declarations:
    copy = store.load_optional(host, Declarations, host.paths.service_copies / key)
    return copy or Declarations()


def services_of(host: Host, key: SigningKey) -> Mapping[NodeName, Service]:
    try:
        services: Mapping[NodeName, Service] = READERS["services"](load(host, key).services, "")
    except SpecError:  # The member may run a later release.
        return {}
    return services
