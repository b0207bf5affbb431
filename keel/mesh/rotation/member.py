"""A member's part in a rotation: its etcd runs with the roots of the record, and shows its root.

Rules:
(R1) What counts is what the running etcd accepts, by its own handshake; never a file.
(R2) One member at a time, in the order of their IDs, the leader last. Where the old root is trusted
     no more at once, each restarts as soon as it has certificates of the new one.
(R3) Once another root signs, the connections of etcd are made anew: who does not know that root
     shows now, while there is a way back.
(R4) On the way back nothing restarts: a root without a key that is still loaded does no harm.
"""

from __future__ import annotations

import itertools
from ipaddress import IPv6Address

from cryptography import x509

from keel import codec
from keel.errors import EtcdError, PkiRejected, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import credentials
from keel.mesh.etcdca.renew import HANDSHAKE_SECONDS
from keel.mesh.etcdcluster import restart
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdmsg import Ask, RotationAnswer
from keel.mesh.etcdmsg.verifygrants import read_record
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import roots, signer_member, signing_root
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import ROTATION, Direction, SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.mesh.rotation import lastlook
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Deadline, Host

NAME = "roots"
WHAT = "the rotation of etcd's root"
OTHER_ROOTS = "its running etcd has loaded other roots"


def follow(state: State) -> StepResult:
    """One step towards what the record wants of this member's etcd."""
    host, node = state.host, state.node
    record = state.signing_record
    if record is None or state.cluster.stage is not Stage.FORMED:
        return nothing(NAME, "etcd has one root, or does not run here")
    if progress(host) == RotationAnswer(epoch=record.epoch) and _runs_by(host, node, record):
        return nothing(NAME, f"etcd runs by record {record.epoch}")
    record = files.load_signing_record(host) or record
    left = _step(host, node, record)
    # the signer says it as this member's reason: "here" and the rotation's name would mislead there
    why = None if left is None else f"it waits for {left.waiting_for}: {left.why}"
    made = RotationAnswer(epoch=record.epoch, why=why)
    store.keep_hint(host, host.paths.rotation, codec.dumps(made))
    if left is not None:
        return waits(NAME, left, is_open=True)
    _tell_signer(host, node)
    return done(NAME, f"etcd runs by record {record.epoch}")


def _tell_signer(host: Host, node: Node) -> None:
    """Asked how far it is itself, the signer looks how far all are, while a rotation is open."""
    signs = signer_member(State(host, node))
    if signs is not None and signs.key != node.key:
        rpc.poll(host, node, [signs], Ask(), ROTATION, RotationAnswer)


def _runs_by(host: Host, node: Node, record: SigningRecord) -> bool:
    """Whether an etcd that was there already still is: it may have been started with older files
    since. One that says nothing is another duty's."""
    return _objection(host, node.address, record) != OTHER_ROOTS


def _objection(host: Host, address: IPv6Address, record: SigningRecord) -> str | None:
    """Why the etcd there doesn't run by the record."""
    try:
        accepted = host.etcd_at(address).accepts(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError as error:
        return error.summary()
    return None if fits(record, accepted) else OTHER_ROOTS


def progress(host: Host) -> RotationAnswer:
    """Which record this member follows, and what keeps it from being where that wants it, by its
    last pass of this boot: /run/keel/rotation.json."""
    return store.load_hint(host, RotationAnswer, host.paths.rotation) or RotationAnswer(
        epoch=0, why="it has not looked yet"
    )


def answer(asked: Request) -> RotationAnswer:
    """The channel's kind `rotation`."""
    if lastlook.load(asked.host) is not None:  # the signer, while one is open
        kick_tend(asked.host)
    return progress_now(asked.host, asked.node)


def progress_now(host: Host, node: Node) -> RotationAnswer:
    """The same, if its etcd still runs by that."""
    said, record = progress(host), files.load_signing_record(host)
    if record is None or said != RotationAnswer(epoch=record.epoch):
        return said
    return RotationAnswer(epoch=said.epoch, why=_objection(host, node.address, record))


def fits(record: SigningRecord, accepted: frozenset[bytes]) -> bool:
    """Whether an etcd that accepts these roots has to load no others (R4)."""
    names = {one.subject.public_bytes() for one in roots(record)}
    if record.direction is Direction.BACK:
        signing = next(one for one in roots(record) if certs.generation_of(one) == record.signs)
        return signing.subject.public_bytes() in accepted
    return names == accepted


def _step(host: Host, node: Node, record: SigningRecord) -> Waiting | None:
    etcd = host.etcd_at(node.address)
    signing = signing_root(State(host))
    assert signing is not None  # noqa: S101  # there is a record
    old = _kept_of_another(host, signing)
    try:
        if not fits(record, etcd.accepts(timeout_seconds=HANDSHAKE_SECONDS)):
            left = None
            if record.direction is not Direction.NOW:
                left = _before(host, node, record) or restart.restart(host, node)
            elif old is None:
                left = restart.restart_now(host)
            if left is not None:
                return left
        shown = etcd.served(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError as error:
        return Waiting(what=WHAT, waiting_for="etcd", why=error.summary())
    old = old or _shown_of_another(host, signing, shown)
    if old is not None:
        return Waiting(what=WHAT, waiting_for="the signer", why=f"{old} is of another root")
    untold = credentials.untold_programs(host)
    if untold:
        why = (
            "its command has yet to end well with its new files:"
            f" `journalctl -u keel-credential-{untold[0]}` there has its words"
        )
        return Waiting(what=WHAT, waiting_for=untold[0], why=why)
    switched = record.signs == certs.generation_of(roots(record)[0])
    if len(record.roots) == 1 or not (switched or record.direction is Direction.BACK):
        return None
    return restart.reconnect(host, node)


def _before(host: Host, node: Node, record: SigningRecord) -> Waiting | None:
    """Whose turn it still is (R2) when two others have had the time to restart."""
    own = localstatus.ask_local(host, listing=True).status
    if own is None:
        return None
    names = {member.address: member.display for member in node.view.members}
    turn = Deadline.after(host.clock, restart.TURN_SECONDS)
    ordered = sorted(own.members or (), key=lambda one: (one.id == own.leader, one.id))
    for one in itertools.takewhile(lambda one: one.id != own.member_id, ordered):
        while one.address is not None and _objection(host, one.address, record) is not None:
            whom = names.get(one.address, one.name)
            left = Waiting(what=WHAT, waiting_for=whom, why="its etcd restarts first")
            if turn.passed(host.clock):
                return left
            host.console.waiting(left.text)
            host.clock.sleep(restart.POLL_SECONDS)
    return None


def _kept_of_another(host: Host, root: x509.Certificate) -> str | None:
    """Which certificate here is not of the root that signs."""
    granted, leaves, server = (
        files.load_intermediate(host),
        files.load_leaves(host),
        files.load_server(host),
    )
    if granted is None or not certs.issued(granted[1].certificate, root):
        return "this member's certificate"
    if server is not None and not certs.issued(server[1].leaf, root):
        return "the certificate of etcd's client port"
    if leaves is None or leaves.member.chain[0] != granted[1].certificate:
        return "etcd's certificate"
    return None


def _shown_of_another(host: Host, root: x509.Certificate, shown: tuple[bytes, bytes]) -> str | None:
    """The same of what etcd shows in its handshakes, and of what the root signed besides."""
    leaves = files.load_leaves(host)
    if leaves is None or shown[1] != certs.der(leaves.member.leaf):
        return "what etcd shows"
    try:
        crls.read_crl(files.load_crl(host) or b"", (root,))
        read_record(files.load_record(host) or b"", (root,))
    except (PkiRejected, Refused):
        return "the CRL or the cluster record"
    return None
