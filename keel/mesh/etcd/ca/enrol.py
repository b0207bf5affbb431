"""Gets a member's intermediate certificate from the signer, directly or through the inviter.

The request is called an enrolment, and the signer's answer is called a grant.

Invariants:
* (Q1) An inviter queues a new node's enrolment before the invite is spent, unless the inviter is
  the signer or the node has its grant. The entry stays until the node has a grant, is no longer a
  member, or is refused permanently.
* The member and its inviter may ask at the same time, because the signer answers the same key with
  the same grant.
* (Q2) A grant that another member delivers never replaces an existing intermediate certificate.
"""

from collections.abc import Callable
from datetime import timedelta

from keel.mesh import etcdstate
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import signing
from keel.mesh.etcdmsg import Enroll, EnrollAnswer, Grant, TakeGrant, TakeGrantAnswer, save_received
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Queued, Wanted, entry_of, files, reservation_file
from keel.mesh.etcdstate.remedies import trust_signer
from keel.mesh.etcdstate.signer import candidates, is_published, signer_member, why_no_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invite_state import Claim
from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PeerError, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.record_types import replace
from keel.values.types import SigningKey

ENROLL = "enroll"
GRANT = "grant"
OWN_CERTIFICATE = "this node's certificate"

FAST_RETRY_FOR = timedelta(days=1)  # after that, retries come every five minutes, not seconds


def get_certificate(state: State) -> StepResult:
    """Get this member's first intermediate certificate. This is a step of the tend."""
    host, node = state.host, state.node
    what = OWN_CERTIFICATE
    if state.intermediate is not None and state.roots:
        forget_request(state, Wanted.ENROL, node.key)
        return nothing("this node has its intermediate certificate")
    forming = State(host).authority is not None and reservation_file.load(host) is not None
    if forming and not is_published(host, node):
        why = "`keel mesh etcd form` has not finished. If it was interrupted, run it again"
        return waits(Waiting(what=what, waiting_for="the operator", why=why))
    pending = enrol(host, node, what)
    if pending is None:
        forget_request(State(host), Wanted.ENROL, node.key)
        return done("received this node's intermediate certificate")
    if candidates(State(host, node)):
        pending = _queue_retry(host, Wanted.ENROL, node.key, pending)
    return waits(pending, is_open=retries_fast(State(host, node)))


def enrol(host: Host, node: Node, what: str) -> Waiting | None:
    """Get and store an intermediate certificate for this member's newest key."""
    state = State(host, node)
    if state.authority is not None:
        grant_self(host, node)
        return None
    if not candidates(state):
        return Waiting(what=what, waiting_for="a signer", why=why_no_signer(state))

    def save(signer: Member, grant: Grant) -> None:
        trusted = may_ask(node.trust, signer.key)
        try:
            with store.locked(host):
                save_received.store_grant(host, node, grant, trusted=trusted)
        except Refused as refusal:
            if refusal.rule != rule_names.GRANT_ROOT_UNKNOWN or trusted:
                raise
            raise Refused(refusal.rule, refusal.text, trust_signer(signer.display)) from refusal

    errors = _ask_candidates(state, node.key, enrolment(host, node), save)
    return Waiting(what=what, waiting_for=errors[0].member, why=errors[0].text) if errors else None


def enrolment(host: Host, node: Node) -> bytes:
    _, key = files.request_key(host)
    return save_received.enrolment(host, node.mesh, node.identity.signing, key)


def grant_self(host: Host, node: Node) -> None:
    with store.locked(host):
        granted = signing.grant(host, node, enrolment(host, node))
        save_received.store_grant(host, node, granted, trusted=True)


def relay(state: State) -> StepResult:
    """Fetch grants for the nodes that this member invited. The signer may not know them yet."""
    entries = [entry for entry in state.queue.entries if entry.what is Wanted.RELAY]
    if not entries:
        return nothing("no certificate request needs to be forwarded")
    if not candidates(state):
        return nothing(why_no_signer(state))
    results = [_relay_one(state.host, state.node, entry) for entry in entries]
    if pending := [result for result in results if isinstance(result, Waiting)]:
        return waits(*pending, is_open=retries_fast(State(state.host, state.node)))
    return done("; ".join(map(str, results)))


def queue_relay(host: Host, claim: Claim) -> None:
    """Queue a new node's enrolment if it needs relaying (Q1). The caller holds the lock."""
    if claim.enrolment is None or claim.etcd.grant is not None or State(host).authority:
        return
    entry = Queued(
        what=Wanted.RELAY,
        subject=claim.ed25519,
        since=host.clock.now(),
        why="the request has not been sent yet",
        envelope=claim.enrolment,
    )
    files.save_queue(host, etcdstate.enqueue(files.load_queue(host), entry))


def pending_requests(state: State) -> tuple[Waiting, ...]:
    """Return the queued requests for grants, or nothing while no signer is known."""
    entries = [entry for entry in state.queue.entries if entry.what in (Wanted.ENROL, Wanted.RELAY)]
    signer = signer_member(state) if entries else None
    pending = []
    for entry in entries:
        if signer and (member := state.node.view.by_key(entry.subject)):
            own = entry.what is Wanted.ENROL
            what = OWN_CERTIFICATE if own else f"the certificate of {member.display}"
            item = Waiting(what=what, waiting_for=signer.display, why=entry.why, since=entry.since)
            pending.append(item)
    return tuple(pending)


def retries_fast(state: State) -> bool:
    """Return whether a queued request is recent enough for fast retries."""
    now = state.host.clock.now()
    return any(item.since and now - item.since < FAST_RETRY_FOR for item in pending_requests(state))


def accept_grant(host: Host, node: Node, grant: Grant, sender: SigningKey) -> TakeGrantAnswer:
    """Store a grant that another member delivers, unless this node already has a grant (Q2)."""
    with store.locked(host):
        if existing := files.load_intermediate(host):
            return TakeGrantAnswer(intermediate=certs.serial_of(existing[1].certificate))
        reserved = reservation_file.in_force(host)
        if reserved is not None and reserved.by != sender and not files.load_roots(host):
            raise Refused(
                "reserved-for-another",
                f"another member is already forming the cluster with {node.name}",
                "wait until `keel mesh etcd form` has finished on that member. keel retries"
                " automatically",
            )
        checked = save_received.store_grant(host, node, grant, trusted=may_ask(node.trust, sender))
    return TakeGrantAnswer(intermediate=certs.serial_of(checked.intermediate))


def request_grant(
    host: Host, node: Node, signer: Member, request: bytes, subject: SigningKey
) -> Grant:
    body = Enroll(enrolment=request, admissions=members.chain(node.roster, subject))
    return rpc.call(host, node, signer, ENROLL, body, EnrollAnswer).body.grant


def _queue_retry(host: Host, what: Wanted, subject: SigningKey, pending: Waiting) -> Waiting:
    now = host.clock.now()
    with store.locked(host):
        queue = files.load_queue(host)
        entry = entry_of(queue, what, subject)
        if entry is None:
            entry = Queued(what=what, subject=subject, since=now, why=pending.why)
            queue = etcdstate.enqueue(queue, entry)
        files.save_queue(host, etcdstate.tried(queue, entry, now, pending.why))
    return replace(pending, since=entry.since)


def forget_request(state: State, what: Wanted, subject: SigningKey) -> None:
    if entry_of(state.queue, what, subject) is not None:
        with state.locked() as current:
            files.save_queue(state.host, etcdstate.dequeue(current.queue, what, subject))


def _ask_candidates(
    state: State, subject: SigningKey, request: bytes, deliver: Callable[[Member, Grant], None]
) -> list[PeerError]:
    """Try each possible signer until a grant is delivered. Return the errors if all fail."""
    errors = []
    refusals = []
    for signer in candidates(state):
        try:
            deliver(signer, request_grant(state.host, state.node, signer, request, subject))
            return []
        except PeerError as error:
            errors.append(error)
        except Refused as error:  # An impostor must not block the real signer.
            refusals.append(error)
    if refusals:
        raise refusals[0]  # Its remedy says what to do.
    return errors


def _relay_one(host: Host, node: Node, entry: Queued) -> Waiting | str:
    """Relay one request. Return what the request is waiting for, or a text with its result."""
    joiner = node.view.by_key(entry.subject)
    if joiner is None:
        forget_request(State(host), Wanted.RELAY, entry.subject)
        return f"dropped the request of {node.name_of(entry.subject)}, which is not a member"

    def forward(_signer: Member, grant: Grant) -> None:
        rpc.call(host, node, joiner, GRANT, TakeGrant(grant=grant), TakeGrantAnswer)

    errors = _ask_candidates(State(host, node), joiner.key, entry.envelope or b"", forward)
    for error in errors:
        refused = error.reason.startswith((rule_names.ANY_ENROLMENT, rule_names.ANY_GRANT))
        # The admission may yet arrive.
        may_succeed_later = error.reason == rule_names.ENROLMENT_NOT_ADMITTED
        if not refused or may_succeed_later:
            what = f"the certificate of {joiner.display}"
            pending = Waiting(what=what, waiting_for=error.member, why=error.text)
            return _queue_retry(host, Wanted.RELAY, joiner.key, pending)
    forget_request(State(host), Wanted.RELAY, joiner.key)
    if errors:
        return f"{errors[-1].member} refused the request of {joiner.display}: {errors[-1].text}"
    return f"forwarded the intermediate certificate to {joiner.display}"
