"""Renewal: this member's leaves, intermediate and client port, and what etcd then really shows.

New leaves are laid by the step that lays everything (keel.mesh.etcdconf.localetcd); etcd reads them
at its next handshake and is not restarted.

(N1) A new key is on disk before its certificate is asked for, and a certificate before it is used:
     a renewal that was cut off goes on with the same key.
(N2) Nothing is issued or asked for while this node's clock differs from most members', nor by the
     clock of a boot for which nobody has vouched yet.
(N3) What is renewed on disk counts only once a handshake on both of etcd's ports showed it.
(N4) Old keys go only once the new ones were seen in use.
(N5) The client port's certificate is the root's own: clients on gRPC's own core refuse a chain with
     an intermediate's name constraints. While there is none that is good etcd shows the member's
     leaf, so a signer that is away or older, or says no, stops nothing.
"""

from __future__ import annotations

from datetime import datetime
from functools import partial

from keel import codec
from keel.errors import EtcdError, Refused
from keel.mesh.etcdca import credentials, enrol
from keel.mesh.etcdconf import localetcd
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.renewalpolicy import ChainView, Term
from keel.mesh.etcdstate import Stage, files, numbered
from keel.mesh.etcdstate.signer import algorithm, lost, root_of, signer_member, signing_root
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import CREDENTIALS
from keel.mesh.node import store
from keel.outcome import StepResult, Waiting, done, nothing, waits

RENEWAL = "renewal"
SERVED = "served"
CLIENT_PORT = "client-port"
KEPT = 2
"""Of leaves and intermediates the one in use and the one before, for who reads a path just now."""
HANDSHAKE_SECONDS = 8.0


def renew(state: State) -> StepResult:
    """Renew what is due of this member's own chain; Refused `renewal-late` once what is due could
    not be renewed for a day."""
    host, node = state.host, state.node
    view = observe(state)
    if view is None:
        return nothing(RENEWAL, "there is nothing to renew yet")
    now = host.clock.now()
    intermediate = view.needs_intermediate(now)
    if not intermediate and not view.needs_leaves(now):
        due = min((one.due for one in view.terms if one.due), default=None)
        when = "never before its issuer ends" if due is None else codec.time_text(due)
        return nothing(RENEWAL, f"the next certificate is due {when}")
    left = localetcd.held_up(host, node, WHAT)
    if left is not None:
        return _not_yet(view, left, now)
    if intermediate:
        with store.locked(host, "the mesh"):
            files.begin_next(host, "intermediate", algorithm(State(host)))  # N1
        left = enrol.enrol(host, node, WHAT)
    # a signer that is away keeps no leaf from its renewal; those of the intermediate before go, too
    if left is None or view.needs_leaves(now):
        with store.locked(host, "the mesh"):
            localetcd.issue_leaves(host, node)
    if left is None:
        what = "the signer renewed its intermediate, and then " if intermediate else ""
        return done(RENEWAL, f"{what}this node renewed its own certificates")
    if lost(State(host, node)) is not None:
        return waits(RENEWAL, left)  # no failure that goes: status tells of the date at once
    return _not_yet(observe(State(host, node)) or view, left, now)


WHAT = "the renewal of this member's certificates"


def observe(state: State) -> ChainView | None:
    """This member's chain as it is on disk; None before its first grant."""
    granted = state.intermediate
    if granted is None:
        return None
    number, own = granted[0], granted[1].certificate
    leaves = state.leaves
    roots = state.roots
    issuer, signs = own.issuer, signing_root(state)
    wanted = None if signs is None else (signs.subject, algorithm(state))
    waits_for_grant = numbered.newest(state.host, state.host.paths.etcd / "intermediate") > number
    term = partial(Term, address=state.node.address)
    root = next((one for one in roots if one.subject == issuer), None)
    pair = () if leaves is None else (leaves.member.leaf, leaves.client.leaf)
    return ChainView(
        intermediate=term(certificate=own, issuer=root),
        leaves=tuple(term(certificate=one, issuer=own) for one in pair),
        anew=waits_for_grant or wanted not in (None, (issuer, certs.algorithm_of(own))),
        leaves_anew=leaves is None or leaves.member.chain[0] != own,
        # what etcd shows may be of a newer intermediate that this disk lost
        revoked=localetcd.is_superseded(state, own),
    )


def _not_yet(view: ChainView, waiting: Waiting, now: datetime) -> StepResult:
    """Wait in silence for a day, then tell."""
    late = [one.certificate.not_valid_after_utc for one in view.terms if one.is_late(now)]
    if not late:
        return waits(RENEWAL, waiting)
    ends = codec.format_time(min(late))
    raise Refused(
        "renewal-late",
        f"a certificate that ends {ends} could not be renewed: {waiting.waiting_for}:"
        f" {waiting.why}",
        "bring the signer back, or set the clock right; `keel mesh etcd tend` tries again at once",
    )


def renew_client_port(state: State) -> StepResult:
    """Have the signer sign the next one when there is none, or when a third of its life is left
    (N5)."""
    host = state.host
    signer = signer_member(state)
    if state.cluster.stage is not Stage.FORMED or signer is None:
        return nothing(CLIENT_PORT, "no etcd of keel's serves here, or there is no signer")
    if f"{CREDENTIALS}.v1" not in signer.versions:
        return nothing(CLIENT_PORT, f"{signer.display} runs a keel that does not sign it yet")
    held = state.server
    if held is not None:
        leaf = held[1].leaf
        term = Term(certificate=leaf, issuer=root_of(state, leaf), address=state.node.address)
        if term.issuer is not None and not term.is_due(host.clock.now()):
            ends = codec.format_time(leaf.not_valid_after_utc)
            return nothing(CLIENT_PORT, f"the newest certificate ends {ends}")
    with store.locked(host, "the mesh"):
        number, key = files.begin_next(host, "server", algorithm(State(host)))
    try:
        found = credentials.certified(host, state.node, None, key)
    except Refused as error:
        found = Waiting(what=WHAT, waiting_for=signer.display, why=error.summary())
    if isinstance(found, Waiting):
        return waits(CLIENT_PORT, found)
    with store.locked(host, "the mesh"):
        files.save_server(host, number, certs.parse_certificate(found))
    return done(CLIENT_PORT, f"{signer.display} signed the certificate of etcd's client port")


def check_served(state: State) -> StepResult:
    """Whether etcd shows the newest leaf on both its ports (N3); Refused `renewal-not-served`."""
    host = state.host
    leaves = state.leaves
    if leaves is None or state.cluster.stage is Stage.IDLE:
        return nothing(SERVED, "no etcd of keel's runs here")
    try:
        shown = host.etcd_at(state.node.address).served(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError:
        return nothing(SERVED, "etcd answers no handshake now")
    member, server = certs.der(leaves.member.leaf), state.server
    # an etcd that an older keel let start shows the member's leaf on both until it is restarted
    of_client_port = {member} if server is None else {member, certs.der(server[1].leaf)}
    if shown[0] not in of_client_port or shown[1] != member:
        raise Refused(
            "renewal-not-served",
            "etcd still shows another certificate than the newest one on disk",
            "run `keel spec apply`; if it stays, `keel mesh etcd restart`",
        )
    old = numbered.outdated(host, KEPT)
    if not old:
        return nothing(SERVED, "etcd shows the newest certificate")
    with store.locked(host, "the mesh"):
        for path in old:
            host.files.remove(path)
    return done(SERVED, "etcd shows the newest certificate; older keys are gone")
