"""Merges the records of a roster exchange, whichever member has started that exchange."""

from keel.mesh.channel import rpc
from keel.mesh.lifecycle import invite_cancellation
from keel.mesh.membership import roster
from keel.mesh.membership.records import SELF
from keel.mesh.membership.roster import Roster
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.ports import Host
from keel.results.errors import Refused
from keel.spec.model import Spec
from keel.values.types import RecordHash, SigningKey

ASK_SECONDS = 5.0  # A dead member delays an invite by this time.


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


def refuse_invite_if_restored(host: Host) -> None:
    """Ask the members for a record that would cancel a new invite. Nothing is stored."""
    from keel.mesh.etcdmsg import PROBE, Probe, ProbeAnswer  # An idle sync does not need these.

    node = store.require(host)
    if node.is_removed or not (members := store.others(node)):
        return
    host.console.waiting("Asking the other members whether this node is up to date")
    question = Probe(of_me=True)
    answers = rpc.poll(
        host, node, members, question, PROBE, ProbeAnswer, timeout_seconds=ASK_SECONDS
    )
    records = tuple(filter(None, (answer.newest_of_you for answer in answers.values())))
    merged = roster.merge(store.require(host).roster, records)
    if _has_own_record(merged.roster, merged.added, node.key):
        raise Refused(
            "invite-restored",
            "cannot invite: a member has a later record of this node, so this node was restored or"
            " copied",
            "run `keel mesh sync`, then run `keel mesh invite` again",
        )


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
