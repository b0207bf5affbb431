"""Decides which signing record in the roster this node follows, however many records it has missed.

Invariants:
(A1) A record counts only if the node that it names and the root that it names have signed it.
(A2) A node ignores a record with a lower epoch than the record that it follows.
(A3) A node follows only the record of a member, and only in four cases: the current signer signed
     the record; a trusted root signed the record; the record is from a guarantor; or a guarantor
     follows the record's author.
(A4) The current signer is the only guarantor until it is removed. After that, the guarantors are
     this node's trust roots, and the members that removed the signer with the recovery key.
(A5) The record of a removed member can lead to a later record of a member. It cannot hide a
     record that this node would accept without it.
(A6) Such a record is itself followed only if the current signer says that it follows that record.
     This node has then missed a move of the signer, and the removal of the new signer.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcd.ca.stale_signer import TELL, TELL_SECONDS
from keel.mesh.etcdmsg import Tell, TellAnswer, save_received, verify_grants
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.remedies import trust_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, trust_store
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import KeyRemoval, SignerRecord, SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.results import rule_names
from keel.results.errors import BadValue, PkiRejected, Refused
from keel.values.types import Fingerprint, SigningKey


class Published(Struct, frozen=True, kw_only=True):
    """A signing record in the roster."""

    body: SigningRecord
    raw: bytes
    of_member: bool  # False if the author was removed


def published(node: Node) -> list[Published]:
    """Return the signing records of the members and the removed members, the newest last."""
    members = {member.key for member in node.view.members}
    records = [
        Published(body=entry.body, raw=entry.raw, of_member=entry.signer in members)
        for entry in node.roster.entries.values()
        if isinstance(entry.body, SigningRecord)
        and (entry.signer in members or entry.signer in node.view.removed)
    ]
    return sorted(records, key=lambda record: (record.body.epoch, record.body.ed25519))


def verified_root(record: Published) -> Fingerprint | None:
    """Return the root that the record names as signing, if that root signed the record (A1)."""
    body = record.body
    try:
        roots = signer.roots(body)
    except PkiRejected:
        return None
    envelope = dsse.decode(record.raw, max_bytes=len(record.raw))
    for root in roots:
        named = certs.parse_root_name(root.subject) == (body.mesh, body.signs)
        if named and verify_grants.is_signed_by(envelope, root):
            return certs.fingerprint(root)
    return None


def find_newer(state: State, confirmed: Iterable[SignerRecord] = ()) -> bytes | None:
    """Return the newest acceptable record in the roster, unless this node already follows it.

    `confirmed` is the result of `ask_guarantors`.
    """
    records = published(state.node)
    of_members = [record for record in records if record.of_member]
    current, own = signer.current_statement(state), state.signing_record
    epoch = signer.signer_epoch(state)
    # A grant or a cluster record may have brought this epoch's statement ahead of its record.
    lagging = own is None or own.epoch < epoch
    starts = [(current, bundle.fingerprints(state.roots), lagging)]
    starts += [(named, _roots_of(named), True) for named in confirmed if named.epoch > epoch]
    for statement, trusted, lacks_record in starts:
        # The record of a removed member must not hide a member's record (A5).
        for chain in (records, of_members):
            if raw := _walk(state.node, chain, statement, trusted, lacks_record=lacks_record):
                return raw
    return None


def up_to_date(state: State) -> State:
    """Return the state with the newest acceptable record, for checks that must change nothing."""
    newer = find_newer(state)
    return state if newer is None else state.assuming(dsse.reopen(SigningRecord, newer))


def _roots_of(statement: SignerRecord) -> frozenset[Fingerprint]:
    return frozenset(generation.root for generation in statement.generations)


def _walk(
    node: Node,
    records: Sequence[Published],
    start: SignerRecord | None,
    trusted: frozenset[Fingerprint],
    *,
    lacks_record: bool,
) -> bytes | None:
    """Return the last record of a member to which the statement `start` leads.

    Each record is judged by the signer and the roots of the last accepted record (A2, A3). With
    `lacks_record`, the statement's own record is accepted too.
    """
    epoch, signer_key = (0, None) if start is None else (start.epoch, start.ed25519)
    newest = None
    for record in records:
        author = record.body.ed25519
        catches_up = lacks_record and (record.body.epoch, author) == (epoch, signer_key)
        if not catches_up and record.body.epoch <= epoch:
            continue
        root = verified_root(record)
        succeeds = record.of_member and _is_guarantor(node, signer_key, author)
        if root is not None and (author == signer_key or root in trusted or succeeds):
            epoch, signer_key, lacks_record = record.body.epoch, author, False
            trusted = bundle.fingerprints(signer.roots(record.body))
            if record.of_member:
                newest = record.raw
    return newest


def _is_guarantor(node: Node, signer_key: SigningKey | None, key: SigningKey) -> bool:
    """Return whether this node trusts `key` to name this signer's successor (A4)."""
    if signer_key is None or signer_key not in node.view.removed:
        return key == signer_key
    return trust_store.may_ask(node.trust, key) or removed_with_key(node, signer_key, by=key)


def removed_with_key(node: Node, subject: SigningKey, *, by: SigningKey) -> bool:
    """Return whether the member `by` has removed `subject` with the recovery key."""
    removals = (node.roster.entries[record].body for record in node.view.removed.get(subject, ()))
    return any(isinstance(body, KeyRemoval) and body.ed25519 == by for body in removals)


def claimant(state: State) -> Member | None:
    """Return the author of the newest record of a member, if that record is ahead of this node."""
    epoch = signer.signer_epoch(state)
    for record in reversed(published(state.node)):
        if record.of_member and 0 < epoch < record.body.epoch and verified_root(record):
            return state.node.view.by_key(record.body.ed25519)
    return None


def forgotten_own_record(state: State) -> SigningRecord | None:
    """Return the newest record if it is this node's own, and this disk is from before it."""
    records = [record.body for record in published(state.node) if record.of_member]
    is_own = bool(records) and records[-1].ed25519 == state.node.key
    return records[-1] if is_own and records[-1].epoch > signer.signer_epoch(state) else None


def ask_guarantors(state: State) -> list[SignerRecord]:
    """Return the signers that the guarantors follow, as their cluster records name them.

    The roster keeps only the newest records of each signer. So the records between this node's
    state and the present may be gone. A guarantor could sign a record itself, so its answer is
    enough.
    """
    node, signer_key = state.node, signer.verified_signer(state)
    asked = [peer for peer in store.others(node) if _is_guarantor(node, signer_key, peer.key)]
    answers = rpc.poll(
        state.host, node, asked, Tell(), TELL, TellAnswer, timeout_seconds=TELL_SECONDS
    )
    statements = []
    for answer in answers.values():
        with suppress(BadValue):
            record = save_received.parse_record(answer.record or b"")
            statements.append(dsse.reopen(SignerRecord, record.holder))
    return statements


def ask_former_signer(state: State) -> bytes | None:
    """Return the record of a removed member to which the current signer has given way (A6)."""
    node, epoch = state.node, signer.signer_epoch(state)
    ahead = [
        record.raw
        for record in published(node)
        if not record.of_member and 0 < epoch < record.body.epoch and verified_root(record)
    ]
    asked = [peer for peer in store.others(node) if peer.key == signer.verified_signer(state)]
    if not ahead:
        return None
    answers = rpc.poll(
        state.host, node, asked, Tell(), TELL, TellAnswer, timeout_seconds=TELL_SECONDS
    )
    return next((one.signing for one in answers.values() if one.signing in ahead), None)


def unconfirmed(state: State) -> Refused | None:
    """Return the error of a node whose signer was removed, and that cannot verify a successor."""
    successor = None if signer.lost(state) is None else claimant(state)
    if successor is None:
        return None
    name = successor.display
    return Refused(
        rule_names.SIGNER_NEWER,
        f"{name} acts as the signer, but this node has missed changes and cannot verify that",
        trust_signer(name),
    )
