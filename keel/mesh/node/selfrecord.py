"""What this node says of itself, kept true: its self record follows spec, keys and trust."""

from __future__ import annotations

from msgspec.structs import replace

from keel.errors import BadSignature, BadValue
from keel.mesh.membership import dsse
from keel.mesh.membership.records import MAX_ENDPOINTS, SELF, VERSIONS, SelfRecord
from keel.mesh.membership.truststore import operator_roots
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.spec.model import Spec, capability
from keel.types import Capability, Endpoint, SigningKey

MAX_OWN_BYTES = 64 * 1024
"""As much as a roster takes of this kind."""


def own_capability(host: Host, spec: Spec) -> Capability:
    return capability(spec, overlay_installed=host.overlay.installed())


def own_endpoints(host: Host, spec: Spec) -> tuple[Endpoint, ...]:
    """Where others reach this node: the spec's word, else the machine's own global addresses, as
    many as a self record takes."""
    wanted = spec.network.wireguard
    return (wanted.endpoints or host.machine.underlay_endpoints(wanted.port))[:MAX_ENDPOINTS]


def due(host: Host, spec: Spec, node: Node, *, lived: int = 0) -> SelfRecord | None:
    """What `refresh` would sign: None when the self record says how this node is already, or when
    it is no member; and while this node was away and asks the others first: its disk may be an old
    one, and its next counter used already."""
    me = node.view.by_key(node.key)
    if me is None or host.files.exists(host.paths.behind):
        return None
    wireguard, said, now = node.identity.wireguard.public, me.said, host.clock.now()
    body = SelfRecord(
        mesh=node.mesh,
        ed25519=node.key,
        wireguard=wireguard,
        wireguard_since=said.wireguard_since if said and said.wireguard == wireguard else now,
        endpoints=own_endpoints(host, spec),
        capability=own_capability(host, spec),
        roots=operator_roots(node.trust),
        versions=VERSIONS,
        lived=max(lived, me.lived),
        counter=said.counter + 1 if said else 1,
        time=now,
    )
    same = said is not None and replace(body, counter=said.counter, time=said.time) == said
    return None if same else body


def refresh(host: Host, spec: Spec, node: Node, *, lived: int = 0) -> Node:
    """The node with a self record that says how it is now, signed only when that is due. Hold the
    lock."""
    body = due(host, spec, node, lived=lived)
    if body is None:
        return node
    record = dsse.encode(dsse.seal(SELF, body, node.identity.signing))
    return store.merge_into(host, node, (record,))[0]


def lived_by(node: Node, raw: bytes | None) -> int:
    """How long this disk lived by a self record that somebody else brings: only what this node
    signed itself says anything about it."""
    try:
        envelope = dsse.decode(raw or b"", max_bytes=MAX_OWN_BYTES)
        said = dsse.open_as(SelfRecord, envelope, SELF, node.key)
    except (BadValue, BadSignature):
        return 0
    return said.lived if (said.mesh, said.ed25519) == (node.mesh, node.key) else 0


def newest(node: Node) -> bytes | None:
    """This node's newest self record as bytes; None before it made one."""
    return newest_of(node, node.key)


def newest_of(node: Node, key: SigningKey) -> bytes | None:
    """A live member's newest self record."""
    member = node.view.by_key(key)
    return node.roster.entries[member.self_hashes[0]].raw if member and member.said else None
