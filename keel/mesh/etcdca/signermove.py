"""`keel mesh etcd signer move`: another member signs, with the same root and without a restart.

(M1) The next signer keeps the files and signs a record that binds nobody. It counts from when the
     old signer has it on its disk: then that one signs no more, and nobody else can have two.
(M2) What was signed while the files were on their way the next signer hears of from the members, as
     one does whose disk was put back (keel.mesh.etcdca.signerstate, T2).
(M3) The keys here are destroyed only once the next signer has said that it signs. One that heard of
     it so late that it had dropped the files is sent them again.
"""

from __future__ import annotations

from msgspec import Struct

from keel import codec
from keel.errors import BadSignature, BadValue, PeerError, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import signerrecord, signerstate, signing
from keel.mesh.etcdca.signerstate import SignerState
from keel.mesh.etcdmsg import RotationAnswer
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import roster
from keel.mesh.membership.keypairs import seal, unseal
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import HANDOVER
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.types import Capability

HAND_OVER = "hand-over"
SIGN_ON = "sign-on"

PIECE_BYTES = 96 << 10
"""Base64 twice and the envelope around it stay below 256 KiB."""
MAX_PIECES = 1024


class HandOver(Struct, frozen=True, kw_only=True):
    """Keep this for me: a piece of a signer's files, encrypted to the receiver's WireGuard key.
    `of`: how many there are."""

    number: int
    of: int
    piece: bytes

    def __post_init__(self) -> None:
        if not 0 <= self.number < self.of <= MAX_PIECES or len(self.piece) > PIECE_BYTES:
            raise ValueError("no piece of a signer's files")


class HandOverAnswer(Struct, frozen=True, kw_only=True):
    """`record`: after the last piece, the signed record by which the receiver would sign."""

    record: bytes | None = None


class SignOn(Struct, frozen=True, kw_only=True):
    """You are the signer now: `record` is your own, and counts."""

    record: bytes


def move(host: Host, node: Node, to: Member) -> Waiting | None:
    """That member signs from now on, or for what its last step waits; typed again it goes on where
    it was cut off. Refused while this node may not sign."""
    record, goes_on = files.load_signing_envelope(host), _refuse(host, node, to)
    keys = "the roots' keys, and what was signed with them"
    host.begin(
        Plan.of(
            (not goes_on, "hand-over", to.display, keys),
            (not goes_on, "sign-over", to.display, "it signs from then on, for all members"),
            (_has_keys(host), "destroy", str(host.paths.roots), "the copy that is left here"),
        )
    )
    if not goes_on:
        record = _hand_over(host, node, to)
    if record is None or not _has_keys(host):
        return None
    node = store.require(host)
    try:
        _have_it_sign(host, node, to, record)
    except PeerError as error:
        return Waiting(
            what=f"the end of the keys at {host.paths.roots}",
            waiting_for=to.display,
            why=f"it is the signer now and has not said so yet: {error.text}",
            remedy=f"`keel mesh etcd signer move {to.display}` again",
        )
    host.files.remove(host.paths.roots)
    others = [one for one in store.others(node) if one.key != to.key]
    broadcast.push_records(host, node, others, (record,))
    return None


def take(asked: Request) -> HandOverAnswer:
    """The channel's kind `hand-over`: keep the files, and sign the record that would name this
    node (M1). Refused unless the signer asks, or this node is it and lacks the keys (M3), or when
    they are none of this mesh."""
    host, node, body = asked.host, asked.node, asked.body
    lacks = signer.obeyed(State(host)) == node.key and State(host).authority is None
    if signer.obeyed(State(host)) != asked.member.key and not lacks:
        raise Refused(
            "handover-not-signer",
            f"{asked.member.display} is not the signer that this node knows",
            "`keel mesh sync` on both, then try again",
        )
    parts = host.paths.signer_parts
    host.files.make_dir(parts)
    host.files.write(parts / f"{body.number}", body.piece)
    if body.number + 1 < body.of:
        return HandOverAnswer()
    pieces = [host.files.read(parts / f"{number}") or b"" for number in range(body.of)]
    host.files.remove(parts)
    state = _opened(node, b"".join(pieces))
    if not lacks:
        signerrecord.follow(host)  # what was decided last goes on
    with store.locked(host, "the mesh"):
        raw = signerrecord.sign_on(host, store.require(host), state)
        signerstate.keep(host, state)
    return HandOverAnswer(record=raw)


def sign_on(asked: Request) -> RotationAnswer:
    """The channel's kind `sign-on`: the record that this node signed counts, and it signs by it."""
    host = asked.host
    with store.locked(host, "the mesh"):
        store.merge_held(host, store.require(host), (asked.body.record,))
    signerrecord.follow(host)
    signing.require_authority(host)
    kick_tend(host)  # it asks the members what was signed since
    return RotationAnswer(epoch=signer.held_epoch(State(host)))


def _refuse(host: Host, node: Node, to: Member) -> bool:
    """Whether it signs already, so that only what comes after that is left."""
    if to.key == signer.obeyed(State(host)) != node.key:
        return True
    signing.require_signer(host)
    if to.key == node.key:
        raise Refused("signer-here", "this node signs already", "name another member")
    if to.capability is not Capability.ETCD or f"{HANDOVER}.v1" not in to.versions:
        raise Refused(
            "signer-unfit",
            f"{to.display} runs no etcd, or an older keel that cannot take over",
            "`keel mesh status` shows both; name another member, or upgrade keel there",
        )
    return False


def _has_keys(host: Host) -> bool:
    return bool(host.files.names(host.paths.roots))


def _have_it_sign(host: Host, node: Node, to: Member, record: bytes) -> None:
    """Tell it that its record counts; it has the keys after that (M3)."""
    body = SignOn(record=record)
    try:
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)
    except PeerError as error:
        if error.reason != "signer-key-missing":
            raise
        _send(host, node, to, seal(to.claimed, codec.dumps(signerstate.collect(host, node))))
        rpc.call(host, node, to, SIGN_ON, body, RotationAnswer)


def _hand_over(host: Host, node: Node, to: Member) -> bytes:
    """The next signer's record, which counts: it is on this disk."""
    with store.locked(host, "the mesh"):
        state = signerstate.collect(host, node)
    raw = _send(host, node, to, seal(to.claimed, codec.dumps(state)))
    with store.locked(host, "the mesh"):
        node = store.require(host)
        told = store.with_roster(node, roster.merge(node.roster, (raw,)).roster)
        if signerrecord.newer(State(host, told)) != raw:
            raise PeerError(to.display, "bad-answer", "its record is not what was asked for")
        files.save_signing_record(host, raw)
        store.merge_held(host, node, (raw,))
    return raw


def _send(host: Host, node: Node, to: Member, whole: bytes) -> bytes:
    pieces = [whole[at : at + PIECE_BYTES] for at in range(0, len(whole), PIECE_BYTES)]
    answer = HandOverAnswer()
    for number, piece in enumerate(pieces):
        host.console.waiting(f"{to.display} takes part {number + 1} of {len(pieces)}")
        body = HandOver(number=number, of=len(pieces), piece=piece)
        answer = rpc.call(host, node, to, HAND_OVER, body, HandOverAnswer).body
    return answer.record or b""


def _opened(node: Node, sealed: bytes) -> SignerState:
    """What was encrypted to this node; Refused when it is no signer's."""
    try:
        state = signerstate.parse(unseal(node.identity.wireguard.private, sealed))
    except (BadSignature, BadValue) as error:
        raise Refused("signer-state", error.summary(), "type the same again") from error
    return state
