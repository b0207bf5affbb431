"""A signer whose disk was put back unites what its members hold with what is left here, then signs
on.

keel.mesh.etcdca.stalesigner notices that it is behind. Until this has ended nothing is signed.

Rules:
(U1) More than half of the other capable members have to be heard; who was heard counts, also if it
     is silent later. Of a signer that handed over all that it knew, its own word is enough.
(U2) Only what a trusted root signed is believed: intermediates go into the ledger, the CRL's
     serials into the next CRL, the cluster's formation into the log.
(U3) The CRL's number and the log's epoch end above all that anybody showed. The note goes last, so
     a kill anywhere is made good by doing it again.
(U4) A root that came without a replacement's first phase (keel.mesh.etcdca.signerexport) signs
     nothing while an etcd runs that has not loaded it: that one would refuse its certificates.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime

from msgspec import structs
from msgspec.structs import replace

from keel.errors import EtcdError, PkiRejected, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import credentials, credentialsigning, revocation, signing, stalesigner
from keel.mesh.etcdca.healthprobe import ask, capable_others, probe_capable
from keel.mesh.etcdca.renew import HANDSHAKE_SECONDS
from keel.mesh.etcdca.stalesigner import TELL
from keel.mesh.etcdcluster import bootstrap
from keel.mesh.etcdmsg import ClusterRecord, Tell, TellAnswer
from keel.mesh.etcdmsg.verifygrants import read_record
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.chain import check_grant, issuer_of
from keel.mesh.etcdpki.ledger import Event, line_of
from keel.mesh.etcdstate import Restored, Stage, files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host

NAME = "memory"
WHAT = "every signature of the signer"

Told = Mapping[Member, TellAnswer]


def tell(asked: Request) -> TellAnswer:
    """The channel's kind `tell`."""
    return _held(asked.host)


def _held(host: Host) -> TellAnswer:
    """What this member holds of the signer's."""
    granted = files.load_intermediate(host)
    return TellAnswer(
        crl=files.load_crl(host),
        intermediate=None if granted is None else certs.der(granted[1].certificate),
        record=files.load_record(host),
        formed=files.load_cluster(host).stage is Stage.FORMED,
    )


def catch_up(state: State) -> StepResult:
    """Once a boot the signer asks whether it knows less than its members; if so it unites what they
    hold with its own, as soon as enough of them answered (U1)."""
    host, node = state.host, state.node
    if not _is_behind(state):
        _tell_doubts(host, node)
        return nothing(NAME, "nobody knows more than this signer")
    others = capable_others(node)
    told = rpc.poll(host, node, others, Tell(), TELL, TellAnswer)
    # one that signs by an older copy was given more itself than that knows of
    told |= {one: _held(host) for one in node.view.members if one.key == node.key}
    kept = credentials.programs_of(host, node, {one.key for one in told})
    credentialsigning.take_back(host, node, kept)
    unready = _unready(host, told)
    with store.locked(host, "the mesh"):
        note = _take(host, store.require(host), told)
        knows_all = note.giver in {one.key for one in told}
        silent = [] if knows_all else [one for one in others if one.key not in note.heard]
        if silent and len(silent) * 2 >= len(others):
            return waits(NAME, _waiting(silent, note.since), is_open=True)
        if unready is not None:
            return waits(NAME, unready, is_open=True)
        number = _sign_on(host, node, note)
    stalesigner.doubt(host, stalesigner.claimants(State(host), rpc.bodies(ask(host, node, others))))
    return done(NAME, f"this disk was put back; what was signed since is known again: CRL {number}")


def _unready(host: Host, members: Iterable[Member]) -> Waiting | None:
    """U4; an etcd that does not run loads the root when it starts."""
    name = signing.require_authority(host).certificate.subject.public_bytes()
    for member in members:
        try:
            accepted = host.etcd_at(member.address).accepts(timeout_seconds=HANDSHAKE_SECONDS)
        except EtcdError:
            continue
        if name not in accepted:
            why = "its etcd has not loaded the new root yet"
            return Waiting(what=WHAT, waiting_for=member.display, why=why)
    return None


def _is_behind(state: State) -> bool:
    host = state.host
    if files.load_restored(host) is not None:
        return True
    if _lacks_own_grant(state):
        with store.locked(host, "the mesh"):
            stalesigner.ask_first(host)
        return True
    if host.files.exists(host.paths.holder_compared):
        return False
    answers = probe_capable(State(host, state.node))
    if files.load_restored(host) is not None:
        return True
    others = capable_others(state.node)
    if len(answers) * 2 > len(others):
        store.keep_hint(host, host.paths.holder_compared, b"")
    return False


def _lacks_own_grant(state: State) -> bool:
    """Its first grant is its own, so a ledger without it was emptied, or is an old one."""
    own = state.intermediate
    granted = {line.serial for line in state.ledger.lines}
    return own is not None and certs.serial_of(own[1].certificate) not in granted


def _tell_doubts(host: Host, node: Node) -> None:
    """Refused with the names of those who claimed more than they could show: it stops nothing, and
    an operator has to know."""
    names = [
        member.display
        for key in stalesigner.load_claims(host)
        if (member := node.view.by_key(key)) is not None
    ]
    if names:
        raise Refused(
            "memory-unproven",
            f"{', '.join(names)} claims to hold more than this signer ever signed, and shows"
            " nothing of it",
            "look at that node; only if it is in a stranger's hands, `keel mesh remove`",
        )


def _take(host: Host, node: Node, told: Told) -> Restored:
    """What was told, on disk; the note with whom it came from."""
    note = files.load_restored(host)
    assert note is not None  # noqa: S101  # the caller saw it
    for member, answer in told.items():
        _take_intermediate(host, node, member, answer.intermediate)
        number = _take_crl(host, answer.crl)
        record = _read(host, answer.record)
        if record is not None and answer.formed:
            bootstrap.note_formed(host, node, record)
        note = replace(
            note,
            crl_number=max(note.crl_number, number),
            epoch=max(note.epoch, record.epoch if record is not None else 0),
            heard=tuple(sorted({*note.heard, member.key} - {node.key})),
        )
    files.save_restored(host, note)
    return note


def _take_intermediate(host: Host, node: Node, member: Member, raw: bytes | None) -> None:
    """A grant that the ledger lost (U2). When it was signed is no matter, so a clock that is wrong
    hides none."""
    try:
        certificate = certs.parse_certificate(raw or b"")
        check_grant(
            certificate,
            issuer_of(certificate, files.load_roots(host)),
            mesh=node.mesh,
            address=member.address,
            key=certs.public_key_hash(certificate),
            now=certificate.not_valid_before_utc,
        )
    except PkiRejected:
        return
    if certs.serial_of(certificate) not in {line.serial for line in files.load_ledger(host).lines}:
        signed_at = certificate.not_valid_before_utc
        line = line_of(Event.GRANTED, certificate, member.address, member.key, signed_at)
        files.append_grant(host, line)


def _take_crl(host: Host, raw: bytes | None) -> int:
    """Its number, if this root signed it; the newest one is kept, so that no serial is lost."""
    roots = files.load_roots(host)
    try:
        found = crls.read_crl(raw or b"", roots)
        held = crls.read_crl(files.load_crl(host) or b"", roots).number
    except PkiRejected:
        return 0
    if found.number > held:
        files.save_crl(host, found.der)
    return found.number


def _read(host: Host, raw: bytes | None) -> ClusterRecord | None:
    try:
        return read_record(raw or b"", files.load_roots(host))
    except Refused:
        return None


def _sign_on(host: Host, node: Node, note: Restored) -> int:
    """U3; the first thing that is signed again is the CRL, above every other."""
    log: BootstrapLog = files.load_bootstrap_log(host)
    files.save_bootstrap_log(host, structs.replace(log, epoch=max(log.epoch, note.epoch) + 1))
    revocation.take_ended(host, node)
    number = revocation.issue(host, node, above=note.crl_number, restored=True)
    host.files.remove(host.paths.holder_restored)
    return number


def _waiting(silent: Iterable[Member], since: datetime) -> Waiting:
    return Waiting(
        what=WHAT,
        waiting_for=", ".join(sorted(one.display for one in silent)),
        why="it is new, or its disk was put back: more than half of the others first say what was"
        " signed",
        since=since,
    )
