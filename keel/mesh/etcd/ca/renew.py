"""Renews this member's certificates, and checks that etcd serves the new certificates.

keel.mesh.etcd.local.service installs the files, and etcd reads them at its next handshake. A
replaced intermediate is not revoked. A thief who has its key also has the member's other keys, and
removing the member revokes all its certificates. etcd reads the certificate and the key separately,
so a replacement can fail one handshake.

Invariants:
* (N1) A new key is on disk before its certificate is requested. So an interrupted renewal continues
  with the same key.
* Nothing is requested or issued while this node's clock is wrong.
* (N2) The leaves are renewed when they are due, even while the signer is offline.
* (N3) Old keys are removed only after etcd has presented the newest member certificate in a TLS
  handshake. A member without etcd has no such handshake to wait for.
* (N4) Renewals on demand leave room below the signer's limit, so that a new root can still sign.
* (N5) A clock that is unconfirmed since the boot replaces no certificate of a trusted root. Any
  other certificate is useless at every time, and etcd cannot start with it.
"""

from datetime import datetime, timedelta
from functools import partial

from cryptography import x509

from keel.formats import codec
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.renewal_policy import ChainView, Term
from keel.mesh.etcdstate import Stage, files, numbered
from keel.mesh.etcdstate.signer import algorithm, lost, lost_refusal, signing_root
from keel.mesh.etcdstate.state import State
from keel.mesh.node import self_record, store
from keel.ports import Host
from keel.results.errors import EtcdError, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits

WHAT = "the renewal of this node's certificates"
KEPT = 2  # the previous certificate stays, because another process may be about to read it
HANDSHAKE_SECONDS = 8.0
FREE_RENEWALS = 6
RENEWAL_PAUSE = timedelta(days=60)
"""After its first six certificates, a member gets about six a year. The signer allows 16 (N4)."""


def renew(state: State) -> StepResult:
    """Renew the intermediate certificate and the leaves when they are due."""
    host, node = state.host, state.node
    view = _view_chain(state)
    if view is None:
        return nothing("this node has no certificates to renew yet")
    now = host.clock.now()
    intermediate = view.needs_intermediate(now)
    if not intermediate and not view.needs_leaves(now):
        due = min((term.due for term in view.terms if term.due), default=None)
        if due is None:
            return nothing("no certificate can be extended, because all expire with the root")
        return nothing(f"the next renewal is due at {codec.time_text(due)}")
    waiting = local_etcd.until_clock_trusted(host, node, WHAT)
    if waiting and view.intermediate.issuer is None and not state.clock_is_off:
        waiting = None  # The certificate is useless at every time (N5).
    if waiting:
        return _wait_or_fail(view, waiting, now)
    if intermediate:
        with state.locked() as current:
            files.next_key(host, "intermediate", algorithm(current))
        waiting = enrol.enrol(host, node, WHAT)
    # A new intermediate needs new leaves. Leaves that are due do not wait for the signer (N2).
    if waiting is None or view.needs_leaves(now):
        with state.locked():
            local_etcd.issue_leaves(host, node)
    if waiting is None:
        detail = ", including the intermediate certificate" if intermediate else ""
        return done(f"renewed this node's certificates{detail}")
    if lost(State(host, node)) is not None:
        return waits(waiting)  # status has its own warning for a lost signer
    return _wait_or_fail(_view_chain(State(host, node)) or view, waiting, now)


def renew_now(host: Host) -> x509.Certificate | Waiting:
    """Replace the intermediate certificate before it is due. The next pass issues new leaves."""
    with store.between_passes(host):
        state = State(host, store.require(host))
        _check_renewable(state)
        host.begin(
            (True, "renew", "intermediate", "get an intermediate certificate for a new key"),
            (True, "renew", "leaves", "issue and install new certificates for this node's etcd"),
        )
        with state.locked() as current:  # With this key on disk, the tend continues (N1).
            files.next_key(host, "intermediate", algorithm(current))
        waiting = local_etcd.until_clock_trusted(host, state.node, WHAT)
        waiting = waiting or enrol.enrol(host, state.node, WHAT)
        granted = files.load_intermediate(host)
    assert granted is not None  # noqa: S101  # _check_renewable has checked this
    return waiting or granted[1].certificate


def _check_renewable(state: State) -> None:
    if state.intermediate is None:
        raise Refused(
            "no-intermediate",
            "this node has no intermediate certificate to renew",
            "run this command on a member that runs etcd",
        )
    if refusal := lost_refusal(state):
        raise refusal
    number, authority = state.intermediate
    allowed = authority.certificate.not_valid_before_utc + RENEWAL_PAUSE
    if number >= FREE_RENEWALS and state.host.clock.now() < allowed:
        raise Refused(
            "renewal-too-often",
            f"this node has already had {number} intermediate certificates, and the signer issues"
            " only a limited number",
            f"run this command again after {codec.time_text(allowed)}",
        )


def _view_chain(state: State) -> ChainView | None:
    """Return the state of this member's certificates, or None before its first grant."""
    if state.intermediate is None:
        return None
    number, authority = state.intermediate
    own = authority.certificate
    leaves = state.leaves
    signs = signing_root(state)
    # A node that joined without knowing the root's key type may have a key of another type.
    wanted = None if signs is None else (signs.subject, algorithm(state))
    interrupted = numbered.newest(state.host, "intermediate") > number
    term = partial(Term, address=state.node.address)
    root = next((root for root in state.roots if root.subject == own.issuer), None)
    pair = () if leaves is None else (leaves.member.leaf, leaves.client.leaf)
    return ChainView(
        intermediate=term(certificate=own, issuer=root),
        leaves=tuple(term(certificate=leaf, issuer=own) for leaf in pair),
        outdated=interrupted or wanted not in (None, (own.issuer, certs.algorithm_of(own))),
        leaves_outdated=leaves is None or leaves.member.chain[0] != own,
        revoked=local_etcd.is_superseded(state, own),
    )


def _wait_or_fail(view: ChainView, waiting: Waiting, now: datetime) -> StepResult:
    """Report a delayed renewal as waiting, or as a failure once it is a day late."""
    late = [term.certificate.not_valid_after_utc for term in view.terms if term.is_late(now)]
    if not late:
        return waits(waiting)
    expiry = min(late)
    expires = "expires" if expiry > now else "expired"
    if waiting.waiting_for in (local_plan.CLOCK, local_plan.CLOCK_CONFIRMATION):
        first = "correct the clock if `keel mesh doctor` reports that it is wrong"
    else:
        first = "make sure that the signer is online"
    raise Refused(
        "renewal-late",
        f"cannot renew a certificate that {expires} at {codec.format_time(expiry)}. The renewal is"
        f" waiting for {waiting.waiting_for}: {waiting.why}",
        f"{first}, then run `keel mesh etcd tend`",
    )


def check_served(state: State) -> StepResult:
    """Check both of etcd's ports with a TLS handshake, and then remove old keys (N3)."""
    host, leaves = state.host, state.leaves
    if leaves is None or state.cluster.stage is Stage.IDLE:
        is_client = leaves is not None and not self_record.is_capable(host, state.spec)
        if is_client and _remove_old_keys(state):
            return done("removed old keys")
        return nothing("keel runs no etcd on this node")
    try:
        served = host.etcd_at(state.node.address).served(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError:
        return nothing("skipped, because etcd does not complete a TLS handshake")
    member = certs.der(leaves.member.leaf)
    server = state.server
    of_client_port = member if server is None else certs.der(server[1].leaf)
    if served[0] != of_client_port or served[1] != member:
        raise Refused(
            "renewal-not-served",
            "etcd does not serve this node's newest certificate",
            "run `keel spec apply`. If the problem remains, run `keel mesh etcd restart`",
        )
    if not _remove_old_keys(state):
        return nothing("etcd serves the newest certificate")
    return done("removed old keys, because etcd serves the newest certificate")


def _remove_old_keys(state: State) -> bool:
    old = numbered.outdated(state.host, KEPT)
    if old:
        with state.locked():
            for path in old:
                state.host.files.remove(path)
    return bool(old)
