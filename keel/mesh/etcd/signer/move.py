"""`keel mesh etcd signer move`: makes another member the signer, with the same root.

The new signer stages the files and drafts a signing record. That takes effect when the old signer
stores it, so there are never two. The old keys are removed once the new signer confirms.
"""

from msgspec import Struct

from keel import codec
from keel.errors import BadSignature, BadValue, PeerError, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import record as signer_record, state as signer_state
from keel.mesh.etcdmsg import RotationAnswer
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, records, roster
from keel.mesh.membership.key_pairs import seal, unseal
from keel.mesh.membership.members import Member
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.outcome import Waiting
from keel.ports import Host

HAND_OVER = "hand-over"
SIGN_ON = "sign-on"

PIECE_BYTES = 96 << 10  # twice in base64, it still fits in a message of 256 KiB
MAX_PIECES = 1024


class HandOver(Struct, frozen=True, kw_only=True):
    """One piece of the signer's files, encrypted to the receiver's WireGuard key."""

    number: int
    of: int
    piece: bytes

    def __post_init__(self) -> None:
        if not 0 <= self.number < self.of <= MAX_PIECES or len(self.piece) > PIECE_BYTES:
            raise ValueError("no piece of a signer's files")


class HandOverAnswer(Struct, frozen=True, kw_only=True):
    record: bytes | None = None  # the receiver's draft, after the last piece


class SignOn(Struct, frozen=True, kw_only=True):
    """Tells the new signer that its record is in force."""

    record: bytes


def move(host: Host, node: Node, to: Member) -> Waiting | None:
    """Move the signer to that member, or resume an interrupted move."""
    record = files.load_signing_envelope(host)
    resumes = to.key == signer.verified_signer(State(host)) != node.key
    if not resumes:
        _check_move(host, node, to)
    has_keys = bool(host.files.names(host.paths.roots))
    keys = "the roots' keys, and what was signed with them"
    host.begin(
        (not resumes, "hand-over", to.display, keys),
        (not resumes, "sign-over", to.display, "it signs from then on, for all members"),
        (has_keys, "destroy", str(host.paths.roots), "the copy that is left here"),
    )
    if not resumes:
        record = _hand_over(host, node, to)
    if record is None or not has_keys:
        return None
    node = store.require(host)
    try:
        _activate(host, node, to, record)
    except PeerError as error:
        return Waiting(
            what=f"the end of the keys at {host.paths.roots}",
            waiting_for=to.display,
            why=f"it is the signer now and has not said so yet: {error.text}",
            remedy=f"`keel mesh etcd signer move {to.display}` again",
        )
    host.files.remove(host.paths.roots)
    others = [member for member in store.others(node) if member.key != to.key]
    broadcast.push_records(host, node, others, (record,))
    return None


def handle_hand_over(request: Request) -> HandOverAnswer:
    """Handle `hand-over`: store a piece. After the last, stage the files and draft the record."""
    host, node, body = request.host, request.node, request.body
    current = State(host, node)
    lacks_keys = signer.verified_signer(current) == node.key and current.authority is None
    if signer.verified_signer(current) != request.member.key and not lacks_keys:
        raise Refused(
            "handover-not-signer",
            f"{request.member.display} is not the signer that this node knows",
            "`keel mesh sync` on both, then try again",
        )
    parts = host.paths.signer_parts
    host.files.make_dir(parts)
    host.files.write(parts / f"{body.number}", body.piece)
    if body.number + 1 < body.of:
        return HandOverAnswer()
    pieces = [host.files.read(parts / f"{number}") or b"" for number in range(body.of)]
    host.files.remove(parts)
    try:
        state = signer_state.parse(unseal(node.identity.wireguard.private, b"".join(pieces)))
    except (BadSignature, BadValue) as error:
        raise Refused("signer-state", error.summary(), "type the same again") from error
    if not lacks_keys:
        signer_record.follow(host)  # the draft must build on the newest record
    with store.locked(host):
        raw = signer_record.draft_takeover(host, store.require(host), state)
        host.save(host.paths.signer_state, state)
    return HandOverAnswer(record=raw)


def handle_sign_on(request: Request) -> RotationAnswer:
    """Handle `sign-on`: install the staged files and start signing."""
    host = request.host
    with store.locked(host):
        store.merge_locked(host, store.require(host), (request.body.record,))
    signer_record.follow(host)
    signing.require_authority(host)
    units.kick_tend(host)  # to ask the members what was signed meanwhile
    return RotationAnswer(epoch=signer.signer_epoch(State(host)))


def _check_move(host: Host, node: Node, to: Member) -> None:
    signing.require_signer(host)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    if to.key == node.key:
        raise Refused("signer-here", "this node signs already", "name another member")
    if not to.capable or not to.speaks(records.HANDOVER):
        raise Refused(
            "signer-unfit",
            f"{to.display} runs no etcd, or an older keel that cannot take over",
            "`keel mesh status` shows both; name another member, or upgrade keel there",
        )


def _activate(host: Host, node: Node, to: Member, record: bytes) -> None:
    body = SignOn(record=record)
    try:
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)
    except PeerError as error:
        if error.reason != "signer-key-missing":
            raise
        _send(host, node, to, signer_state.collect(host, node))  # the staged files expired
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)


def _hand_over(host: Host, node: Node, to: Member) -> bytes:
    """Send the files, and put the new signer's record in force."""
    for _ in range(3):
        with store.locked(host):
            state = signer_state.collect(host, node)
        raw = _send(host, node, to, state)
        with store.locked_node(host) as node:
            if signer_state.collect(host, node).files != state.files:
                continue  # a certificate missing from the new ledger could never be revoked
            if not _is_plain_takeover(host, node, to, raw):
                raise PeerError(to.display, "bad-answer", "its record is not what was asked for")
            host.files.write(host.paths.signing, raw)
            store.merge_locked(host, node, (raw,))
        return raw
    raise Refused(
        "signer-busy",
        "this node signed something each time that its files were on their way",
        "try again once `keel mesh etcd status` names nothing that waits",
    )


def _is_plain_takeover(host: Host, node: Node, to: Member, raw: bytes) -> bool:
    """Whether all members will accept the draft, and it makes `to` the signer with the same roots.

    A member that has missed a step of a rotation can draft a valid record with outdated roots.
    """
    authority = signing.require_signer(host)  # again: the transfer may have taken minutes
    merged = store.with_roster(node, roster.merge(node.roster, (raw,)).roster)
    if signer_record.find_newer(State(host, merged)) != raw:
        return False
    draft = dsse.reopen(records.SigningRecord, raw)
    current = files.load_signing_record(host)
    trusted = files.load_roots(host) if current is None else signer.roots(current)
    return (
        draft.ed25519 == to.key
        and signer.roots(draft) == trusted
        and signer.numbered_root(draft, draft.signs) == authority.certificate
    )


def _send(host: Host, node: Node, to: Member, state: signer_state.SignerState) -> bytes:
    sealed = seal(to.claimed, codec.dumps(state))
    pieces = [sealed[at : at + PIECE_BYTES] for at in range(0, len(sealed), PIECE_BYTES)]
    for number, piece in enumerate(pieces):
        host.console.waiting(f"sending part {number + 1} of {len(pieces)} to {to.display}")
        body = HandOver(number=number, of=len(pieces), piece=piece)
        answer = rpc.call(host, node, to, HAND_OVER, body, HandOverAnswer).body
    return answer.record or b""
