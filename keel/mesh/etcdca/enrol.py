"""How a member's request comes to the signer: by itself, and through its inviter.

(Q1) A joiner's enrolment is in its inviter's queue before the invite is spent, and leaves it when
     the joiner has a grant, is no member, or the signer or the joiner said no for good.
(Q2) Both ways lead to one grant: the signer gives the same one again for the same key.
(Q3) What is queued is shown with whom it waits for, and tried every few seconds (the fast timer)
     for a day, by the slow one after it.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from functools import partial

from msgspec.structs import replace

from keel.errors import PeerError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcdca import signing
from keel.mesh.etcdmsg import Enroll, EnrollAnswer, Grant, TakeGrant, TakeGrantAnswer, savereceived
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import (
    Queued,
    Wanted,
    dequeue,
    enqueue,
    entry_of,
    files,
    reservationfile,
    tried,
)
from keel.mesh.etcdstate.signer import candidates, is_told, signer_member, why_none
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invitestate import Claim
from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.membership.truststore import may_ask
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.types import SigningKey

ENROLL = "enroll"
GRANT = "grant"
RELAY = "relay"
CREDENTIALS = "credentials"

FINAL = ("enrolment-", "grant-")
"""What begins so says no to this very request; only an admission may still come to the signer."""
NOT_YET = "enrolment-not-admitted"
HASTE = timedelta(days=1)
"""A pass every few seconds costs; who is gone for longer may wait five minutes when it is back."""


def relay(state: State) -> StepResult:
    """An inviter that is not the signer asks it for those that it let in, and hands each its grant.
    So a joiner gets one that the signer does not know or that it cannot reach itself."""
    entries = _entries(state, Wanted.RELAY)
    if not entries:
        return nothing(RELAY, "nobody's request is to be relayed")
    if not candidates(state):
        return nothing(RELAY, why_none(state))
    came_of = [_relay_one(state.host, state.node, entry) for entry in entries]
    left = tuple(one for one in came_of if isinstance(one, Waiting))
    if left:
        return waits(RELAY, *left, is_open=is_open(State(state.host, state.node)))
    return done(RELAY, "; ".join(one for one in came_of if isinstance(one, str)))


def to_relay(host: Host, claim: Claim) -> None:
    """Queue a joiner's enrolment before its confirmation counts (Q1); nothing for a joiner without
    one or one that was granted in the answer. Hold the lock."""
    if claim.enrolment is None or claim.etcd.grant is not None:
        return
    if State(host).authority is not None:
        return
    entry = Queued(
        what=Wanted.RELAY,
        subject=claim.ed25519,
        since=host.clock.now(),
        why="it was not asked yet",
        envelope=claim.enrolment,
    )
    files.save_queue(host, enqueue(files.load_queue(host), entry))


def waiting(state: State) -> tuple[Waiting, ...]:
    """What is queued here and for whom it waits; nothing while no signer is known."""
    entries = _entries(state, Wanted.ENROL, Wanted.RELAY)
    holder = signer_member(state) if entries else None
    found = []
    for entry in entries:
        subject = state.node.view.by_key(entry.subject)
        if subject is None or holder is None:
            continue
        what = (
            "a certificate"
            if entry.what is Wanted.ENROL
            else f"the certificate of {subject.display}"
        )
        found.append(
            Waiting(what=what, waiting_for=holder.display, why=entry.why, since=entry.since)
        )
    return tuple(found)


def is_open(state: State) -> bool:
    """Whether a request that somebody could serve was queued here within a day (Q3)."""
    now = state.host.clock.now()
    return any(one.since and now - one.since < HASTE for one in waiting(state))


def take(host: Host, node: Node, grant: Grant, giver: SigningKey) -> TakeGrantAnswer:
    """A grant that another member brings, unless this node has one already."""
    with store.locked(host, "the mesh"):
        held = files.load_intermediate(host)
        if held is not None:
            return TakeGrantAnswer(intermediate=certs.serial_of(held[1].certificate))
        reserved = reservationfile.held(host)
        if reserved is not None and reserved.by != giver and not files.load_roots(host):
            raise Refused(
                "reserved-for-another",
                "this member is reserved for a node that forms the cluster, and takes no other"
                " first root",
                "nothing: the timer tries again once that is through",
            )
        trusted = may_ask(node.trust, giver)
        checked = savereceived.store_grant(host, node, grant, trusted=trusted)
    return TakeGrantAnswer(intermediate=certs.serial_of(checked.intermediate))


def ask(host: Host, node: Node, holder: Member, request: bytes, subject: SigningKey) -> Grant:
    """The signer's grant for a member's request; PeerError by its reason."""
    body = Enroll(enrolment=request, admissions=members.chain(node.roster, subject))
    return rpc.call(host, node, holder, ENROLL, body, EnrollAnswer).body.grant


def _not_yet(host: Host, what: Wanted, subject: SigningKey, left: Waiting) -> Waiting:
    """Queue it, or note one more try that came to nothing; since when it waits."""
    now = host.clock.now()
    with store.locked(host, "the mesh"):
        queue = files.load_queue(host)
        entry = entry_of(queue, what, subject)
        if entry is None:
            entry = Queued(what=what, subject=subject, since=now, why=left.why)
            queue = enqueue(queue, entry)
        files.save_queue(host, tried(queue, entry, now, left.why))
    return replace(left, since=entry.since)


def forget_request(state: State, what: Wanted, subject: SigningKey) -> None:
    """It is done with; absent is fine."""
    host = state.host
    if entry_of(state.queue, what, subject) is None:
        return
    with store.locked(host, "the mesh"):
        files.save_queue(host, dequeue(files.load_queue(host), what, subject))


def _granted(
    host: Host,
    node: Node,
    subject: SigningKey,
    request: bytes,
    take: Callable[[Member, Grant], object],
) -> list[PeerError]:
    """Nothing once one granted what was then taken; else what came of each. Of several that claim
    to hold the root one that grants what is not believed says nothing for the others; alone it is
    Refused."""
    said = []
    holders = candidates(State(host, node))
    for holder in holders:
        try:
            take(holder, ask(host, node, holder, request, subject))
        except PeerError as error:
            said.append(error)
        except Refused as error:
            if len(holders) == 1:
                raise
            said.append(PeerError(holder.display, error.rule, error.summary()))
        else:
            return []
    return said


def _until(what: str, error: PeerError) -> Waiting:
    return Waiting(what=what, waiting_for=error.member, why=error.text)


def _relay_one(host: Host, node: Node, entry: Queued) -> Waiting | str:
    """What one request came to: what it waits for still, or how it ended."""
    joiner = node.view.by_key(entry.subject)
    if joiner is None:
        forget_request(State(host), Wanted.RELAY, entry.subject)
        return "who asked is no member any more"

    def hand_on(_holder: Member, grant: Grant) -> None:
        rpc.call(host, node, joiner, GRANT, TakeGrant(grant=grant), TakeGrantAnswer)

    said = _granted(host, node, joiner.key, entry.envelope or b"", hand_on)
    for one in said:
        if one.reason == NOT_YET or not one.reason.startswith(FINAL):
            what = f"the certificate of {joiner.display}"
            return _not_yet(host, Wanted.RELAY, joiner.key, _until(what, one))
    forget_request(State(host), Wanted.RELAY, joiner.key)
    if said:
        return f"{said[-1].member} refused the request of {joiner.display}: {said[-1].text}"
    return f"relayed the request of {joiner.display}"


def _entries(state: State, *what: Wanted) -> tuple[Queued, ...]:
    return tuple(one for one in state.queue.entries if one.what in what)


def get_certificate(state: State) -> StepResult:
    """A capable member without a grant asks the signer for one; the signer grants itself."""
    host, node = state.host, state.node
    if state.intermediate is not None and state.roots:
        forget_request(state, Wanted.ENROL, node.key)
        return nothing(CREDENTIALS, "this node has its intermediate")
    forming = State(host).authority is not None and reservationfile.load(host) is not None
    if forming and not is_told(host, node):
        why = "`keel mesh etcd form` was cut off: type it again"
        return waits(
            CREDENTIALS, Waiting(what="a certificate", waiting_for="the operator", why=why)
        )
    left = enrol(host, node, "a certificate")
    if left is None:
        forget_request(State(host), Wanted.ENROL, node.key)
        return done(CREDENTIALS, "the signer granted this node's intermediate certificate")
    if candidates(State(host, node)):
        left = _not_yet(host, Wanted.ENROL, node.key, left)
    return waits(CREDENTIALS, left, is_open=is_open(State(host, node)))


def enrol(host: Host, node: Node, what: str) -> Waiting | None:
    """This member's intermediate for its newest key from the signer, which may be itself; or for
    whom that waits. Refused when it is not believed."""
    if State(host).authority is not None:
        grant_oneself(host, node)
        return None
    if not candidates(State(host, node)):
        return Waiting(what=what, waiting_for="a signer", why=why_none(State(host, node)))
    said = _granted(host, node, node.key, enrolment(host, node), partial(_take_own, host, node))
    return _until(what, said[0]) if said else None


def _take_own(host: Host, node: Node, giver: Member, grant: Grant) -> None:
    with store.locked(host, "the mesh"):
        savereceived.store_grant(host, node, grant, trusted=may_ask(node.trust, giver.key))


def enrolment(host: Host, node: Node) -> bytes:
    """This member's own request."""
    _, key = files.request_key(host)
    return savereceived.enrolment(host, node.mesh, node.identity.signing, key)


def grant_oneself(host: Host, node: Node) -> None:
    """The signer's own grant, by the same way as everybody's."""
    with store.locked(host, "the mesh"):
        granted = signing.grant(host, node, enrolment(host, node))
        savereceived.store_grant(host, node, granted, trusted=True)
