"""Merges the records of a roster exchange, whichever member has started that exchange."""

from keel.mesh.membership.records import SELF
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import RecordHash, SigningKey


def merge(
    host: Host, spec: Spec, records: tuple[bytes, ...], sender: SigningKey | None = None
) -> tuple[Node, tuple[RecordHash, ...]]:
    """Return the node and the new hashes.

    A node stores its own records before it sends them. So a new self record of this node is from a
    later state of its disk, or from a clone. Either may also have signed certificates.
    """
    node, added = tunnel.merge_records(host, spec, records, sender)
    entries = (node.roster.entries[record] for record in added)
    if any(entry.kind == SELF and entry.signer == node.key for entry in entries):
        _note_lost_records(host, node)
    return node, added


def _note_lost_records(host: Host, node: Node) -> None:
    # An ordinary exchange does not need these modules.
    from keel.mesh.etcdstate import lost_records
    from keel.mesh.etcdstate.state import State

    with store.locked(host):
        if State(host, node).authority is not None:
            lost_records.note(host, node.key)
