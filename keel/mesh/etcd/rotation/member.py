"""A member's part in a rotation is to make its etcd match the signing record.

Invariants:
* (E1) A member reports that it is done only if a TLS handshake shows that its running etcd trusts
  the required roots, and serves a certificate of the signing root. Files alone are no proof.
* (E2) A member restarts etcd, or closes its connections, only when the other voters agree
  (keel.mesh.etcd.cluster.restart). The exception is `replace-ca-now`, where a member restarts etcd
  as soon as it has certificates of the new root.
* (E3) A rollback needs no restart, because every etcd still trusts the old root. The abandoned root
  stays loaded until the next restart. Its certificates are revoked and its key is removed.
* A member is not done while the command of one of its programs has yet to succeed.
* (E4) An etcd that started with outdated roots is restarted even if it has never served. The other
  members reject such an etcd, so it would wait for a quorum forever.
"""

import itertools
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import renew
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.cluster import member_list, restart
from keel.mesh.etcd.credentials import programs as credentials
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd.rotation import fixed_progress
from keel.mesh.etcd.rotation.phases import RotationSummary
from keel.mesh.etcdmsg import Ask, RotationAnswer, verify_grants
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import numbered_root, roots, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import ROTATION, Direction, SigningRecord
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.ports import Deadline, Host
from keel.results.errors import EtcdError, PkiRejected, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits

WHAT = "the rotation of etcd's root"
OTHER_ROOTS = "the running etcd has not loaded the current roots"


class Closed(Struct, frozen=True, kw_only=True):
    """The content of /run/keel/rotation-closed.json: this epoch leaves no rotation open."""

    epoch: int


def follow(state: State) -> StepResult:
    """Make this member's etcd match the signing record, and report progress.

    This is a step of the tend.
    """
    host, node = state.host, state.node
    record = state.signing_record
    if record is None or not (state.cluster.stage is Stage.FORMED or _cannot_form(state, record)):
        return nothing("the roots have never changed, or etcd does not run on this node")
    # etcd may have restarted with older files since the last pass. If etcd is stopped, another
    # step of the tend starts it.
    finished = progress(host) == RotationAnswer(epoch=record.epoch)
    if finished and _root_mismatch(host, node.address, record) != OTHER_ROOTS:
        return nothing(f"etcd uses root g{record.signs}")
    record = files.load_signing_record(host) or record
    waiting = _step(host, node, record)
    why = f"{node.name} is waiting for {waiting.waiting_for} ({waiting.why})" if waiting else None
    report = RotationAnswer(epoch=record.epoch, why=why)
    store.save_optional(host, host.paths.rotation, report)
    if waiting:
        return waits(waiting, is_open=True)
    signer = signer_member(State(host, node))
    if signer is not None and signer.key != node.key:
        rpc.poll(
            host, node, [signer], Ask(), ROTATION, RotationAnswer
        )  # starts a pass on the signer
    return done(f"verified that etcd trusts the current roots and uses root g{record.signs}")


def _cannot_form(state: State, record: SigningRecord) -> bool:
    """Whether this node's etcd is starting for the first time, and has outdated roots (E4)."""
    if state.cluster.stage is not Stage.STARTING:
        return False
    etcd = state.host.etcd_at(state.node.address)
    try:
        accepted = etcd.peer_port_accepts(timeout_seconds=renew.HANDSHAKE_SECONDS)
    except EtcdError:  # A stopped etcd loads the roots when it starts.
        return False
    return not _roots_match(record, accepted)


def _root_mismatch(host: Host, address: IPv6Address, record: SigningRecord) -> str | None:
    """Return why the etcd at this address does not match the record, or None if it matches."""
    try:
        accepted = host.etcd_at(address).accepts(timeout_seconds=renew.HANDSHAKE_SECONDS)
    except EtcdError as error:
        return error.summary()
    return None if _roots_match(record, accepted) else OTHER_ROOTS


def progress(host: Host) -> RotationAnswer:
    """Return this member's progress as of its last pass in this boot."""
    report = store.load_optional(host, RotationAnswer, host.paths.rotation)
    return report or RotationAnswer(
        epoch=0, why="the roots have not been checked since the last boot"
    )


def load_summary(host: Host) -> RotationSummary | None:
    return store.load_optional(host, RotationSummary, host.paths.rotation_seen)


def may_be_open(state: State) -> bool:
    """Return False if this node knows, without asking the signer, that no rotation is open."""
    record = state.signing_record
    # A member without etcd follows no signing record, but has the records in its roster.
    records = (record,) if record else state.node.roster.bodies(SigningRecord)
    epoch = max((record.epoch for record in records), default=None)
    if epoch is None:
        return False
    closed = store.load_optional(state.host, Closed, state.host.paths.rotation_closed)
    return closed is None or closed.epoch < epoch


def answer(request: Request) -> RotationAnswer:
    """Handle the message `rotation`."""
    if load_summary(request.host) is not None:  # on the signer, during a rotation
        units.trigger_tend(request.host)
    return verify_progress(request.host, request.node)


def verify_progress(host: Host, node: Node) -> RotationAnswer:
    """Return `progress`, confirmed by a new handshake with etcd (E1)."""
    report = progress(host)
    record = files.load_signing_record(host)
    if record is None or report != RotationAnswer(epoch=record.epoch):
        return report
    return RotationAnswer(epoch=report.epoch, why=_root_mismatch(host, node.address, record))


def _roots_match(record: SigningRecord, accepted: frozenset[bytes]) -> bool:
    if record.direction is Direction.BACK:  # The abandoned root may stay loaded (E3).
        return numbered_root(record, record.signs).subject.public_bytes() in accepted
    return accepted == {root.subject.public_bytes() for root in roots(record)}


def _has_loaded_roots(host: Host, node: Node, record: SigningRecord) -> bool:
    """Check the peer port first, because the client port responds only after a quorum (E4)."""
    etcd = host.etcd_at(node.address)
    return all(
        _roots_match(record, accepted_by(timeout_seconds=renew.HANDSHAKE_SECONDS))
        for accepted_by in (etcd.peer_port_accepts, etcd.accepts)
    )


def _step(host: Host, node: Node, record: SigningRecord) -> Waiting | None:
    """Do what this member still has to do for the record. Return None when it is done."""
    etcd = host.etcd_at(node.address)
    root = numbered_root(record, record.signs)
    old = _stale_on_disk(State(host), root)
    try:
        if not _has_loaded_roots(host, node, record):
            waiting = None
            if record.direction is not Direction.NOW:
                waiting = _await_turn(host, node, record) or restart.restart(host, node)
            elif old is None:  # replace-ca-now, and the new certificates have arrived (E2)
                waiting = restart.restart_now(host)
            if waiting is not None:
                return waiting
        if old is None:
            old = _stale_in_use(host, root, etcd.served(timeout_seconds=renew.HANDSHAKE_SECONDS))
    except EtcdError as error:
        return Waiting(what=WHAT, waiting_for="etcd", why=error.summary())
    if old is not None:
        return Waiting(
            what=WHAT, waiting_for="the signer", why=f"{old} is not from root g{record.signs} yet"
        )
    if programs := list(credentials.pending_commands(host)):
        why = (
            f"the --run command of {programs[0]} has not succeeded yet. See"
            f" `journalctl -u keel-credential-{programs[0]}` on {node.name}"
        )
        return Waiting(what=WHAT, waiting_for=programs[0], why=why)
    switched = root == roots(record)[0]
    if len(record.roots) == 1 or not (switched or record.direction is Direction.BACK):
        return None
    return _reopen_connections(host, node)


def _reopen_connections(host: Host, node: Node) -> Waiting | None:
    """Close etcd's connections, so that they are reopened with the certificates on disk.

    A client that lacks the signing root then fails while both roots are still trusted. Members take
    turns by the protocol for restarts. Its texts are replaced here, because nothing restarts.
    """
    others = capable_others(node)
    addresses = [member.address for member in others]
    line = "Certificates are up to date, reopening etcd's connections member by member"
    waiting = restart.in_turn(
        fixed_progress.showing(host, line), node, lambda: host.overlay.end_connections(addresses)
    )
    if waiting is None:
        return None
    awaited, why = waiting.waiting_for, waiting.why
    if awaited in {member.display for member in others}:
        why = f"members reopen etcd's connections one at a time, and {awaited} has not agreed yet"
    return Waiting(what=WHAT, waiting_for=awaited, why=why)


def _await_turn(host: Host, node: Node, record: SigningRecord) -> Waiting | None:
    """Wait briefly for the voters that restart first: by their IDs, with the leader last.

    A learner has no turn. It may be unable to start until a new signer has seen these restarts.
    """
    own = local_status.ask_local(host, listing=True).status
    if own is None:
        return None
    voters = [peer for peer in own.members or () if not peer.learner]
    turn = Deadline.after(host.clock, restart.TURN_SECONDS)
    ordered = sorted(voters, key=lambda peer: (peer.id == own.leader, peer.id))
    for peer in itertools.takewhile(lambda peer: peer.id != own.member_id, ordered):
        while peer.address is not None and _root_mismatch(host, peer.address, record) is not None:
            name = member_list.name_at(node, peer.address)
            if turn.passed(host.clock):
                why = f"etcd on {name} must restart first"
                return Waiting(what=WHAT, waiting_for=name, why=why)
            host.console.waiting(f"Loading the roots: {name} restarts etcd first")
            host.clock.sleep(restart.POLL_SECONDS)
    return None


def _stale_on_disk(state: State, root: x509.Certificate) -> str | None:
    """Return the description of a stored certificate that does not chain to this root."""
    granted = state.intermediate
    leaves = state.leaves
    server = state.server
    if granted is None or not certs.is_issued_by(granted[1].certificate, root):
        return "the intermediate certificate"
    if server is not None and not certs.is_issued_by(server[1].leaf, root):
        return "the certificate of etcd's client port"
    if leaves is None or leaves.member.chain[0] != granted[1].certificate:
        return "etcd's certificate"
    return None


def _stale_in_use(host: Host, root: x509.Certificate, served: tuple[bytes, bytes]) -> str | None:
    """Return what else is outdated: the served certificate, the CRL or the cluster record."""
    leaves = files.load_leaves(host)
    if leaves is None or served[1] != certs.der(leaves.member.leaf):
        return "the certificate that etcd serves"
    try:
        crls.read_crl(files.load_crl(host) or b"", (root,))
        verify_grants.read_record(files.load_record(host) or b"", (root,))
    except (PkiRejected, Refused):
        return "the revocation list or the cluster record"
    return None
