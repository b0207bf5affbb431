"""Keeps a copy of each other member's services, so that its declarations outlive that member.

The roster has only the services' names and ports, and a digest of the whole declarations.

Invariants:
* A copy is stored only if it has the digest that its member has signed.
* A copy takes effect nowhere. It is only offered to `keel spec copy`, after its member's removal.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.membership import announced
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import SERVICES
from keel.mesh.node import store
from keel.mesh.node.snapshot import DUTY_REMEMBERED, was_removed_after
from keel.mesh.node.store import Node
from keel.mesh.services import declarations
from keel.mesh.services.declarations import Declarations
from keel.ports import Host
from keel.spec.model import Service
from keel.values.types import NodeName, SigningKey


class AskServices(Struct, frozen=True):
    """Unlike `Ask`, this costs an idle sync no import."""


def answer(request: Request) -> Declarations:
    services = request.spec.services
    return Declarations(
        digest=announced.digest_of(services) or "", services=codec.to_json(services)
    )


def fetch(host: Host, node: Node, responders: Collection[Member]) -> None:
    """Update the copies of the members that respond, and remove those that nobody needs."""
    directory, since = host.paths.service_copies, host.clock.now() - DUTY_REMEMBERED
    for key in map(SigningKey, host.files.names(directory)):
        member = node.view.by_key(key)
        if not (member.facts.services if member else was_removed_after(node, key, since)):
            host.files.remove(directory / key)
    outdated = [
        member
        for member in responders
        if member.facts.services
        and member.facts.services_digest != declarations.load(host, member.key).digest
    ]
    if not outdated:
        return
    answers = rpc.poll(host, node, outdated, AskServices(), SERVICES, Declarations)
    for member, copy in answers.items():
        if copy.digest == member.facts.services_digest:
            host.files.make_dir(directory)
            store.save_optional(host, directory / member.key, copy)


def offered(
    host: Host, node: Node, own: Mapping[NodeName, Service], to: str
) -> dict[NodeName, Service]:
    """Return this node's services and those of removed members. A successor's own come first."""
    orphans: dict[NodeName, Service] = {}
    inherited: dict[NodeName, Service] = {}
    for key, admission in sorted(node.view.former.items(), key=lambda item: item[1].time):
        (inherited if admission.name == to else orphans).update(declarations.services_of(host, key))
    return {**orphans, **own, **inherited}
