"""A signer that is new, or whose disk was restored, learns from the members what was signed.

keel.mesh.etcd.ca.stale_signer detects a restored disk, and suspends signing with a note on disk.

Invariants:
* Signing resumes only after more than half of the other members that can run etcd have answered, or
  after the signer that handed over has answered. Answers from earlier passes count. A replaced
  signer counts as if it had answered. Before a reset of etcd, the members that are offline are not
  awaited (`before_reset`). A member has answered only if it has also reported the certificates of
  its programs and of its client port.
* A machine that may be a copy does not get here (keel.mesh.node.own_machine). The copy would skip
  past the original's epochs, and a later reset on the original would not replace its records.
* From another member, only what a trusted root signed is accepted as evidence.
* (U1) Signing resumes only when every etcd that responds or serves has loaded the signing root. The
  exceptions are a root that replaces the others at once, and an etcd that has loaded only roots
  that are no longer trusted. Such an etcd cannot restart before it has new certificates.
* (U2) The next CRL and the next bootstrap get numbers above those in the evidence. The note is
  removed last, so the next pass repeats an interrupted catch-up.
"""

from collections.abc import Collection, Container, Iterable, Mapping

from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import renew, revocation, signing, stale_signer
from keel.mesh.etcd.ca.health_probe import ask, capable_others, probe
from keel.mesh.etcd.cluster import bootstrap, member_list
from keel.mesh.etcd.credentials import (
    client_port,
    programs as credentials,
    signing as credential_signing,
)
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdmsg import ClusterRecord, Tell, TellAnswer, save_received, verify_grants
from keel.mesh.etcdpki import certs, chain, crls
from keel.mesh.etcdpki.ledger import Event, line_of
from keel.mesh.etcdstate import Restored, Stage, files, lost_records, signer
from keel.mesh.etcdstate.remedies import add_key
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import Direction
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import EtcdError, PkiRejected, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.results.remedy import Case, Remedy, run, when
from keel.values.record_types import replace
from keel.values.types import SigningKey

WHAT = "the signing of certificates"
NEEDS_MAJORITY = (
    "the signer is new or was restored from a backup, and must learn from more than half of the"
    " other members what was signed"
)
SKIPPED_CLUSTER_EPOCHS = 1000
"""A member may have a later cluster record than the evidence shows. That member may be offline, or
its record may be from a root that is no longer trusted."""


def own_evidence(host: Host) -> TellAnswer:
    """Return what this member has received from the signer."""
    granted = files.load_intermediate(host)
    return TellAnswer(
        crl=files.load_crl(host),
        intermediate=None if granted is None else certs.der(granted[1].certificate),
        record=files.load_record(host),
        formed=files.load_cluster(host).stage is Stage.FORMED,
        signing=files.load_signing_envelope(host) if signer.lost(State(host)) else None,
    )


def catch_up(state: State) -> StepResult:
    """Catch up if the signer is behind.

    The signer compares itself with the members after each boot.
    """
    host, node = state.host, state.node
    if not _is_behind(state):
        _report_unproven(host, node)
        return nothing("the signer's records are up to date")
    others = capable_others(node)
    # A member without etcd is not awaited, but may have certificates that must stay revocable.
    evidence = rpc.poll(host, node, store.others(node), Tell(), stale_signer.TELL, TellAnswer)
    # A new signer has received certificates and CRLs that its imported files may lack.
    evidence |= {m: own_evidence(host) for m in node.view.members if m.key == node.key}
    heard = _recover_credentials(host, node, {member.key for member in evidence})
    unready = _until_root_loaded(host, node, (member for member in evidence if member.capable))
    with store.locked(host):
        if files.load_restored(host) is None:
            return nothing("another process has completed the catch-up")
        unheard = {member.key for member in evidence} - heard
        note = _merge_evidence(host, store.require(host), evidence, unheard)
        missing = [] if note.giver in heard else [m for m in others if m.key not in note.heard]
        if not is_enough(missing, others):
            names = list_names(missing)
            waiting = Waiting(what=WHAT, waiting_for=names, why=NEEDS_MAJORITY, since=note.since)
            return waits(waiting, is_open=True)
        if unready is not None:
            return waits(unready, is_open=True)
        number = _resume_signing(host, node, note)
    answers = rpc.bodies(ask(host, node, store.others(node)))
    stale_signer.ignore_claims(host, stale_signer.claimants(State(host), answers))
    return done(f"learned from the members what was signed, and published revocation list {number}")


def is_enough(missing: Collection[Member], others: Collection[Member]) -> bool:
    """Return whether the signer may sign without having heard from the `missing` members."""
    return not missing or is_majority(len(others) - len(missing), of=len(others))


def before_reset(host: Host, node: Node) -> None:
    """Catch up from the members that respond, if the signer is behind and etcd has no leader.

    A reset is refused unless the operator has declared the cluster's offline members dead. Waiting
    for a majority that includes them would never end.
    """
    if State(host, node).authority is None or files.load_restored(host) is None:
        return
    others = capable_others(node)
    answers = rpc.bodies(ask(host, node, others))
    if member_list.with_leader(host, node, answers):
        return
    offline = {member.key for member in others if member not in answers}
    catch_up(State(host, replace(node, suspended=node.suspended | offline)))


def _until_root_loaded(host: Host, node: Node, members: Iterable[Member]) -> Waiting | None:
    """Wait for a running etcd that has not loaded the signing root (U1)."""
    record = files.load_signing_record(host)
    if record is not None and record.direction is Direction.NOW:
        return None
    name = signing.require_authority(host).certificate.subject.public_bytes()
    trusted = {root.subject.public_bytes() for root in State(host, node).roots}
    for member in members:
        try:
            accepted = host.etcd_at(member.address).accepts(timeout_seconds=renew.HANDSHAKE_SECONDS)
        except EtcdError as error:
            if error.grpc_code != GrpcCode.DEADLINE or not _serves(host, node, member):
                continue  # A stopped etcd loads the root when it starts.
            why = f"etcd on {member.display} has not shown in time which roots it has loaded"
            return Waiting(what=WHAT, waiting_for=member.display, why=why)
        if name not in accepted and accepted & trusted:
            why = f"etcd on {member.display} has not loaded the signing root yet"
            return Waiting(what=WHAT, waiting_for=member.display, why=why)
    return None


def _serves(host: Host, node: Node, member: Member) -> bool:
    """Whether the member's etcd has a leader. A failed handshake does not show that it stopped."""
    answers = rpc.bodies(ask(host, node, [member] if member.key != node.key else []))
    return member in member_list.with_leader(host, node, answers)


def _is_behind(state: State) -> bool:
    host = state.host
    if files.load_restored(host) is not None:
        return True
    # The signer grants to itself first. A ledger without that grant is old, or was emptied.
    own = state.intermediate
    granted = {line.serial for line in state.ledger.lines}
    if own is not None and certs.serial_of(own[1].certificate) not in granted:
        with store.locked(host):
            lost_records.note(host)
            stale_signer.suspend_signing(host)
        return True
    if host.files.exists(host.paths.signer_compared):
        return False
    # This suspends signing if the signer is behind. A member without etcd may be the only witness.
    answers = probe(State(host, state.node), store.others(state.node))
    if files.load_restored(host) is not None:
        return True
    heard = {state.node.key, *(one.key for one in answers)}
    if state.cluster.stage is Stage.FORMED:  # A probe covers only intermediate certificates.
        heard = _recover_credentials(host, state.node, heard)
    others = capable_others(state.node)
    if is_majority(sum(member.key in heard for member in others), of=len(others)):
        store.save_optional(host, host.paths.signer_compared, b"")
    return False


def _recover_credentials(host: Host, node: Node, keys: Collection[SigningKey]) -> set[SigningKey]:
    """The root signs the certificates of programs and client ports directly. So revoking a member's
    intermediate certificate does not end them, and the ledger must list each of them.

    Return the members that have reported both kinds.
    """
    programs = credentials.fetch_programs(host, node, keys)
    ports = client_port.fetch(host, node, keys)
    certificates = {key: certificate for key, certificate in ports.items() if certificate}
    credential_signing.recover_ledger(host, node, programs, certificates)
    return programs.keys() & ports.keys()


def _report_unproven(host: Host, node: Node) -> None:
    """Report unproven claims as a failure, although they do not suspend signing."""
    claimants = list(filter(None, map(node.view.by_key, stale_signer.load_claims(host))))
    if names := list_names(claimants):
        options = ("--stolen", *commands.KEY_OPTION)
        removals = (
            when(
                Case.STOLEN,
                [member.display],
                add_key(node),
                run(commands.remove(node.view, member.key, options, confirm=True)),
            )
            for member in claimants
        )
        raise Refused(
            "memory-unproven",
            f"{names} reported a certificate or record that the signer does not know, and could"
            " not prove it",
            Remedy.of(f"inspect {names}", *removals, *_rejoin_after_restore(host, node, claimants)),
        )


def _rejoin_after_restore(host: Host, node: Node, claimants: Iterable[Member]) -> list[Remedy]:
    """A restored signer may have lost the root that signed what these members report."""
    if not lost_records.is_doubtful(State(host, node)):
        return []
    return [
        when(
            Case.TRUSTED,
            [member.display],
            run("keel mesh leave", on=member.display),
            run("keel mesh invite", on=node.name),
            run("keel mesh join", on=member.display),
        )
        for member in claimants
    ]


def _merge_evidence(
    host: Host,
    node: Node,
    evidence: Mapping[Member, TellAnswer],
    unheard: Container[SigningKey] = (),
) -> Restored:
    """Add the evidence to the ledger, the CRL and the bootstrap log, and note which members
    answered. The members `unheard` have yet to report their other certificates.
    """
    note = files.load_restored(host)
    assert note is not None  # noqa: S101  # The caller has checked this.
    for member, answer in evidence.items():
        _merge_grant(host, node, member, answer.intermediate)
        number = _merge_crl(host, answer.crl)
        record: ClusterRecord | None
        try:
            record = verify_grants.read_record(answer.record or b"", files.load_roots(host))
        except Refused:  # This node verified its own record before the root was replaced.
            record = save_received.current_record(State(host)) if member.key == node.key else None
        if record is not None and answer.formed:
            bootstrap.note_formed(host, node, record)
        note = replace(
            note,
            crl_number=max(note.crl_number, number),
            epoch=max(note.epoch, record.epoch if record is not None else 0),
        )
    heard = {member.key for member in evidence if member.key not in unheard}
    note = replace(note, heard=tuple(sorted({*note.heard, *heard} - {node.key})))
    host.save(host.paths.signer_restored, note)
    return note


def _merge_grant(host: Host, node: Node, member: Member, raw: bytes | None) -> None:
    """Add a grant that the ledger lacks.

    The grant is verified as of its start date, so that a wrong clock cannot hide a grant.
    """
    try:
        certificate = certs.parse_certificate(raw or b"")
        chain.check_grant(
            certificate,
            chain.issuer_of(certificate, files.load_roots(host)),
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


def _merge_crl(host: Host, raw: bytes | None) -> int:
    """Keep the newer CRL, so that no revocation is lost. Return the received CRL's number."""
    roots = files.load_roots(host)
    try:
        received = crls.read_crl(raw or b"", roots)
        own_number = crls.read_crl(files.load_crl(host) or b"", roots).number
    except PkiRejected:
        return 0
    if received.number > own_number:
        host.files.write(host.paths.etcd_crl, received.der)
    return received.number


def _resume_signing(host: Host, node: Node, note: Restored) -> int:
    """Raise the epoch and the CRL's number above all evidence, then remove the note (U2)."""
    log = files.load_bootstrap_log(host)
    epoch = max(log.epoch, note.epoch) + SKIPPED_CLUSTER_EPOCHS
    host.save(host.paths.bootstrap_log, replace(log, epoch=epoch))
    revocation.recover_revocations(host, node)
    number = revocation.issue(host, node, above=note.crl_number, restored=True)
    host.files.remove(host.paths.signer_restored)
    return number
