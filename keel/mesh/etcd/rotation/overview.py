"""Tells every member where an open rotation stands. The signer knows, and the other members ask.

Callers check `member.may_be_open` before they import this module, so that an idle status does not
pay for the import.
"""

from collections.abc import Container

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcd.rotation import member, phases, signer
from keel.mesh.etcd.rotation.phases import MemberProgress, RotationSummary
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask
from keel.mesh.etcdpki.certs import generation_of
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import roots, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import ROTATION_PHASE, SigningRecord
from keel.mesh.node import store
from keel.ports import Host
from keel.results.outcome import Waiting
from keel.values.types import SigningKey


class PhaseAnswer(Struct, frozen=True, kw_only=True):
    """`rotation` is None if the signing record with this `epoch` leaves no rotation open."""

    epoch: int
    rotation: RotationSummary | None = None


def answer(host: Host) -> PhaseAnswer:
    """Handle the message `rotation-phase`. The caller has checked that this node is the signer."""
    record = files.load_signing_record(host)
    if record is None or not signer.is_open(host, record):
        return PhaseAnswer(epoch=record.epoch if record else 0)
    summary = member.load_summary(host)
    if summary is None or summary.since != record.time:  # no pass has seen this record yet
        summary = _from_record(record, awaited="the signer's next check")
    return PhaseAnswer(epoch=record.epoch, rotation=summary)


def fetch(state: State, responding: Container[SigningKey]) -> RotationSummary | None:
    """Return the open rotation, if any. Only a signer that responded to the ping is asked."""
    host = state.host
    reply = answer(host) if state.authority is not None else _ask_signer(state, responding)
    if reply is None:
        record = state.signing_record
        if record is None or len(record.roots) == 1:
            return None  # Only the signer knows whether all members have dropped the old root.
        return _from_record(record, awaited=state.node.name_of(record.ed25519))
    if reply.rotation is None:
        store.save_optional(host, host.paths.rotation_closed, member.Closed(epoch=reply.epoch))
    return reply.rotation


def _ask_signer(state: State, responding: Container[SigningKey]) -> PhaseAnswer | None:
    peer = signer_member(state)
    if peer is None or peer.key == state.node.key:
        return None
    if peer.key not in responding:
        return None
    replies = rpc.poll(
        state.host,
        state.node,
        [peer],
        Ask(),
        ROTATION_PHASE,
        PhaseAnswer,
        timeout_seconds=PROBE_SECONDS,
    )
    return replies.get(peer)


def _from_record(record: SigningRecord, *, awaited: str) -> RotationSummary:
    """Return the phase that follows from the record while the members' progress is unknown."""
    waiting = Waiting(what=member.WHAT, waiting_for=awaited, why="the progress is not known")
    status = phases.assess(
        record,
        switched=record.signs == generation_of(roots(record)[0]),
        members=MemberProgress(lagging=(waiting,)),
        programs=(),
    )
    return RotationSummary(phase=status.phase, since=record.time, waits_for=(awaited,))
