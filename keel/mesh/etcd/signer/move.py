"""`keel mesh etcd signer move` makes another member the signer, with the same root.

The steps, in order:

1. The old signer sends its files. The new signer stages them, and drafts a signing record.
2. The old signer stores that record, which puts the record in force.
3. The new signer installs the files, and confirms.
4. The old signer removes its keys.

Invariants:
* There are never two signers. The draft has no effect before step 2, and the old signer stops
  signing with the same write that puts the draft in force.
* (H1) The keys are never lost. The old signer keeps them until the new signer has confirmed, and
  sends them again if the staged files have expired.
* (H2) The old signer stores the draft only if its files have not changed since it sent them. So the
  new signer's ledger is complete.
* (H3) The draft changes nothing but the signer, and is a record that the members will accept.
* The files are encrypted to the receiver's WireGuard key. No message makes a signer send them in a
  form that a member can decrypt.
* (H4) In a mesh with a recovery key, the old signer keeps an encrypted copy of its files. So the
  keys can be recovered if the new signer dies before it has made a copy.
"""

from collections.abc import Callable

from msgspec import Struct

from keel.formats import codec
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
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import BadSignature, BadValue, PeerError, Refused, after_change
from keel.results.outcome import Waiting

HAND_OVER = "hand-over"
SIGN_ON = "sign-on"

PIECE_BYTES = 96 << 10  # fits in a message of 256 KiB after being encoded in base64 twice
MAX_PIECES = 1024


class HandOver(Struct, frozen=True, kw_only=True):
    """One piece of the signer's files, encrypted to the receiver's WireGuard key."""

    number: int
    of: int
    piece: bytes

    def __post_init__(self) -> None:
        if not 0 <= self.number < self.of <= MAX_PIECES or len(self.piece) > PIECE_BYTES:
            raise ValueError("invalid number or size of a piece of the signer's files")


class HandOverAnswer(Struct, frozen=True, kw_only=True):
    record: bytes | None = None  # the receiver's draft, after the last piece


class SignOn(Struct, frozen=True, kw_only=True):
    """Notifies the new signer that its record is in force."""

    record: bytes


def move(
    host: Host, node: Node, to: Member, copy_files: Callable[[State], object] | None = None
) -> Waiting | None:
    """Move the signer to the member `to`, or resume an interrupted move.

    `copy_files` makes the encrypted copy (H4).
    """
    record = files.load_signing_envelope(host)
    resumes = to.key == signer.verified_signer(State(host)) != node.key
    if not resumes:
        _check_move(host, node, to)
    has_keys = bool(host.files.names(host.paths.roots))
    send = f"send the root's key and the list of signed certificates to {to.display}"
    remove = f"remove this node's copy of the root's key from {host.paths.roots}"
    host.begin(
        (not resumes, "hand-over", to.display, send),
        (not resumes, "sign-over", to.display, f"make {to.display} the signer"),
        (has_keys, "destroy", str(host.paths.roots), remove),
    )
    if not resumes:
        if copy_files is not None:
            copy_files(State(host))
        record = _hand_over(host, node, to)
    if record is None or not has_keys:
        return None
    node = store.require(host)
    try:
        _activate(host, node, to, record)
    except PeerError as error:
        return Waiting(
            what=f"the removal of the keys in {host.paths.roots}",
            waiting_for=to.display,
            why=f"{to.display} is the signer now, but has not confirmed the move ({error.text})",
            remedy=f"run `keel mesh etcd signer move {to.display}` again",
        )
    host.files.remove(host.paths.roots)
    others = [member for member in store.others(node) if member.key != to.key]
    broadcast.push_records(host, node, others, (record,))
    return None


def handle_hand_over(request: Request) -> HandOverAnswer:
    """Handle `hand-over`: store a piece.

    After the last piece, stage the files and draft the record.
    """
    host, node, body = request.host, request.node, request.body
    current = State(host, node)
    lacks_keys = signer.verified_signer(current) == node.key and current.authority is None
    if signer.verified_signer(current) != request.member.key and not lacks_keys:
        raise Refused(
            "handover-not-signer",
            f"{node.name} does not know {request.member.display} as the signer",
            f"run `keel mesh sync` on {request.member.display} and on {node.name}, then try again",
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
        problem = f"cannot read the signer's files that were sent: {error.summary()}"
        raise Refused(rule_names.SIGNER_STATE, problem, "run the same command again") from error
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
    units.trigger_tend(host)  # The pass asks the members what was signed in the meantime.
    return RotationAnswer(epoch=signer.signer_epoch(State(host)))


def _check_move(host: Host, node: Node, to: Member) -> None:
    signing.require_signer(host)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    if to.key == node.key:
        raise Refused("signer-here", f"{node.name} is already the signer", "name another member")
    if not to.capable:
        raise Refused(
            "signer-unfit",
            f"{to.display} cannot become the signer, because that member cannot run etcd",
            "name a member that `keel mesh etcd status` lists",
        )


def _activate(host: Host, node: Node, to: Member, record: bytes) -> None:
    body = SignOn(record=record)
    try:
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)
    except PeerError as error:
        if error.reason != rule_names.SIGNER_KEY_MISSING:
            raise
        _send(host, node, to, signer_state.collect(host, node))  # The staged files expired (H1).
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)


@after_change()  # The receiver stores the files, even if the move is then refused.
def _hand_over(host: Host, node: Node, to: Member) -> bytes:
    """Send the files, and put the new signer's record in force."""
    for _ in range(3):
        with store.locked(host):
            state = signer_state.collect(host, node)
        raw = _send(host, node, to, state)
        with store.locked_node(host) as node:
            if signer_state.collect(host, node).files != state.files:
                continue  # A certificate that the new ledger lacks could never be revoked (H2).
            if not _is_plain_takeover(host, node, to, raw):
                problem = "sent a confirmation that does not match the requested move"
                raise PeerError(to.display, "bad-answer", problem)
            host.files.write(host.paths.signing, raw)
            store.merge_locked(host, node, (raw,))
        return raw
    raise Refused(
        "signer-busy",
        "cannot move the signer: its files changed during each of three transfers",
        "try again when `keel mesh etcd status` shows no pending work",
    )


def _is_plain_takeover(host: Host, node: Node, to: Member, raw: bytes) -> bool:
    """Return whether the members will accept the draft, and only the signer changes (H3).

    A member that has missed a step of a rotation can draft a valid record with outdated roots.
    """
    authority = signing.require_signer(host)  # checked again, as the transfer may be slow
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
        host.console.waiting(
            f"Sending the signer's keys to {to.display}: part {number + 1} of {len(pieces)}"
        )
        body = HandOver(number=number, of=len(pieces), piece=piece)
        answer = rpc.call(host, node, to, HAND_OVER, body, HandOverAnswer).body
    return answer.record or b""
