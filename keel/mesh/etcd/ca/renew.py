"""Renews this member's certificates, and checks that etcd serves the new ones.

keel.mesh.etcd.local.service installs them, and etcd reads them at its next handshake. A replaced
intermediate is not revoked: whoever stole its key has the member's other keys too, and removing the
member revokes them all.
"""

from datetime import datetime
from functools import partial

from keel import codec
from keel.errors import EtcdError, Refused
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.renewalpolicy import ChainView, Term
from keel.mesh.etcdstate import Stage, files, numbered
from keel.mesh.etcdstate.signer import algorithm, lost, signing_root
from keel.mesh.etcdstate.state import State
from keel.outcome import StepResult, Waiting, done, nothing, waits

WHAT = "the renewal of this member's certificates"
KEPT = 2  # the previous certificate stays, because another process may be about to read it
HANDSHAKE_SECONDS = 8.0


def renew(state: State) -> StepResult:
    """Renew the intermediate and the leaves when they are due."""
    host, node = state.host, state.node
    view = _view_chain(state)
    if view is None:
        return nothing("there is nothing to renew yet")
    now = host.clock.now()
    intermediate = view.needs_intermediate(now)
    if not intermediate and not view.needs_leaves(now):
        due = min((term.due for term in view.terms if term.due), default=None)
        when = "never before its issuer ends" if due is None else codec.time_text(due)
        return nothing(f"the next certificate is due {when}")
    if waiting := local_etcd.until_clock_trusted(host, node, WHAT):
        return _wait_or_fail(view, waiting, now)
    if intermediate:
        with state.locked() as current:
            files.next_key(host, "intermediate", algorithm(current))
        waiting = enrol.enrol(host, node, WHAT)
    # Leaves follow a new intermediate, and are renewed when due even if the signer is away.
    if waiting is None or view.needs_leaves(now):
        with state.locked():
            local_etcd.issue_leaves(host, node)
    if waiting is None:
        what = "the signer renewed its intermediate, and then " if intermediate else ""
        return done(f"{what}this node renewed its own certificates")
    if lost(State(host, node)) is not None:
        return waits(waiting)  # status has its own warning for a lost signer
    return _wait_or_fail(_view_chain(State(host, node)) or view, waiting, now)


def _view_chain(state: State) -> ChainView | None:
    """None before the first grant."""
    if state.intermediate is None:
        return None
    number, own = state.intermediate[0], state.intermediate[1].certificate
    leaves, signs = state.leaves, signing_root(state)
    # A node that joined without knowing the root's key type may have another.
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
    late = [term.certificate.not_valid_after_utc for term in view.terms if term.is_late(now)]
    if not late:
        return waits(waiting)
    ends = codec.format_time(min(late))
    raise Refused(
        "renewal-late",
        f"a certificate that ends {ends} could not be renewed: {waiting.waiting_for}:"
        f" {waiting.why}",
        "bring the signer back, or set the clock right; `keel mesh etcd tend` tries again at once",
    )


def check_served(state: State) -> StepResult:
    """Check both of etcd's ports by a handshake. Only then are old keys removed."""
    host, leaves = state.host, state.leaves
    if leaves is None or state.cluster.stage is Stage.IDLE:
        return nothing("no etcd of keel's runs here")
    try:
        served = host.etcd_at(state.node.address).served(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError:
        return nothing("etcd answers no handshake now")
    member, server = certs.der(leaves.member.leaf), state.server
    # An etcd that an older keel started serves the member's leaf on both ports until it restarts.
    of_client_port = {member} if server is None else {member, certs.der(server[1].leaf)}
    if served[0] not in of_client_port or served[1] != member:
        raise Refused(
            "renewal-not-served",
            "etcd still shows another certificate than the newest one on disk",
            "run `keel spec apply`; if it stays, `keel mesh etcd restart`",
        )
    old = numbered.outdated(host, KEPT)
    if not old:
        return nothing("etcd shows the newest certificate")
    with state.locked():
        for path in old:
            host.files.remove(path)
    return done("etcd shows the newest certificate; older keys are gone")
