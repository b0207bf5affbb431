"""Merges the records of a roster exchange, whichever member has started that exchange."""

from keel.mesh.lifecycle import invite_cancellation
from keel.mesh.membership import roster
from keel.mesh.membership.records import SELF
from keel.mesh.membership.roster import Roster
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
    later state of its disk, or from a clone. Either may also have signed certificates, or have
    cancelled an invite. The invites are cancelled first, because a record is new only once.
    """
    if invites := invite_cancellation.open_invites(host):
        node = store.require(host)
        merged = roster.merge(node.roster, records)
        if _has_own_record(merged.roster, merged.added, node.key):
            invite_cancellation.cancel_restored(host, invites)
    node, added = tunnel.merge_records(host, spec, records, sender)
    if _has_own_record(node.roster, added, node.key):
        _note_lost_records(host, node)
    return node, added


def _has_own_record(merged: Roster, added: tuple[RecordHash, ...], own: SigningKey) -> bool:
    entries = (merged.entries[record] for record in added)
    return any(entry.kind == SELF and entry.signer == own for entry in entries)


def _note_lost_records(host: Host, node: Node) -> None:
    # An ordinary exchange does not need these modules.
    from keel.mesh.etcdstate import lost_records
    from keel.mesh.etcdstate.state import State

    with store.locked(host):
        if State(host, node).authority is not None:
            lost_records.note(host)
