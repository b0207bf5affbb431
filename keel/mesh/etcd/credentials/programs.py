"""Requests, installs and renews the certificates of this member's programs.

keel keeps one state file for each program, its note (`files.CredentialNote`). A function that
changes a note needs the tend's lock. A program may also have a command, which the operator has
given with --run (keel.mesh.etcd.credentials.run_commands).

Invariants:
* (A1) The note says what is wanted, and every pass compares the files with the note. So the next
  pass finishes an interrupted command.
* A renewal keeps the key, unless the key is lost or the root's key type changes. So the files can
  be replaced one by one.
* (A2) A certificate is verified before it is stored or installed.
* A program's command runs as root. So it is stored in /etc/keel, where the channel cannot write.
* (A3) A revocation removes the files at once. The note stays until the signer has confirmed.
* (A4) The note keeps every unexpired certificate, and a revocation shows each of them to the
  signer. A signer that came back from a backup lacks the later ones.
"""

import hashlib
import os
import re
from collections.abc import Container, Iterable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import TypeVar, cast

from cryptography import x509

from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RevokeAnswer, credential_messages as messages
from keel.mesh.etcdmsg.credential_messages import Program, ProgramsAnswer, SignCredentialAnswer
from keel.mesh.etcdpki import Credential, certs, chain
from keel.mesh.etcdpki.profile import BACKDATED, CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import algorithm, signer_member, signing_issuer, why_no_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import set_aside
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PeerError, PkiRejected, Refused
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import NodeName, Secret, SigningKey

T = TypeVar("T")
CERTIFICATE = "cert.pem"
KEY = "key.pem"
TRUST = "ca.pem"
COMMAND = "command"
OF_SERVICE = ": the spec declares this service; "
"""The command of a service begins like this (keel.mesh.reconcile.service_credentials)."""
REQUESTED = "none"
"""In place of the digest of the files in use: the operator has asked to run the command now."""
STARTED = "started"
"""In place of that digest: the command was started, so the program may have any files, or none."""
NO_FILES = "no-files"
"""In place of that digest: the program was already running when it got its first files."""
MODE = 0o400
MAX_UID = 2**32 - 2  # chown takes the next number to mean "no change"
RENEW_AFTER = timedelta(days=30)  # The signer may then be offline for eleven months.
DRIFT_MINUTES = 3 * 24 * 60
"""A certificate's random serial number brings its renewal forward by up to this time. So the
renewals drift apart after a new root, which gives all certificates the same date."""


def reconcile(host: Host, node: Node, name: str) -> Waiting | None:
    """Make one program's certificate and files match its note (A1)."""
    note = files.load_credential(host, name)
    if note is not None and note.revoked:
        return _revoke(host, node, name, note)
    if note is None and host.files.exists(host.paths.installed_credential(name) / CERTIFICATE):
        raise Refused(
            "credential-forgotten",
            f"keel has lost its record of {name}, and cannot renew that program's certificate",
            f"run `keel mesh etcd credentials {name} --owner USER` again",
        )
    if note is None or note.owner is None:
        return None
    state = State(host)
    owner = note.owner
    waiting = None
    if note.leaf is None or _is_due(state, name, note.leaf):
        key = _key(host, name, algorithm(state, programs=True))
        result = request_certificate(host, node, name, key)
        if isinstance(result, Waiting):
            waiting = result
        else:
            note = with_certificate(note, result)
            files.save_credential(host, name, note)
    if note.leaf is not None:
        _install(host, name, note.leaf, owner)
        # `told` is the digest of the files that the program uses. Its first files need no command.
        if not note.told:
            mark_in_use(host, name, digest(host, note))
    return waiting


def with_certificate(note: files.CredentialNote, new: x509.Certificate) -> files.CredentialNote:
    """Return the note with a new certificate (A4). The signer's clock decides what has expired."""
    known = map(certs.parse_certificate, filter(None, (note.certificate, *note.earlier)))
    earlier = (
        old for old in known if old != new and old.not_valid_after_utc > new.not_valid_before_utc
    )
    return replace(note, certificate=certs.der(new), earlier=tuple(map(certs.der, earlier)))


def _is_due(state: State, name: str, leaf: x509.Certificate) -> bool:
    age = state.host.clock.now() - leaf.not_valid_before_utc  # negative if a fast clock issued it
    drift = timedelta(minutes=leaf.serial_number % DRIFT_MINUTES)
    return (
        not timedelta(0) <= age < BACKDATED + RENEW_AFTER - drift
        or signing_issuer(state, leaf, programs=True) is None
        or not certs.key_matches(_key(state.host, name, certs.algorithm_of(leaf)), leaf)
    )


def _key(host: Host, name: str, kind: certs.Algorithm) -> Secret:
    return files.make_key(host, host.paths.credential_key(name, kind), kind)


def request_certificate(
    host: Host, node: Node, name: str | None, key: Secret
) -> x509.Certificate | Waiting:
    """Get and verify a certificate for a program, or without `name` for etcd's client port (A2)."""
    what = describe(name)
    if waiting := local_etcd.until_clock_trusted(host, node, what):
        return waiting
    request = etcdpki.new_request(key, node.address)
    body = messages.SignCredential(name=NodeName(name) if name else None, request=request)
    answer = _ask_to_sign(host, node, what, body)
    if isinstance(answer, Waiting):
        return answer
    now = host.clock.now()
    roots = files.load_roots(host)
    kind = CertificateKind.PROGRAM if name else CertificateKind.SERVER
    try:
        new = Credential(leaf=certs.parse_certificate(answer.certificate), chain=(), key=key)
        chain.check_credential(new, roots, kind=kind, now=now, address=node.address, program=name)
    except PkiRejected as error:
        return Waiting(what=what, waiting_for="the signer", why=error.summary())
    return new.leaf


def _ask_to_sign(
    host: Host, node: Node, what: str, body: messages.SignCredential
) -> SignCredentialAnswer | Waiting:
    """Ask for a certificate. A member without etcd that the signer does not know enrols again.

    A restored signer learns of later grants by probing the members, but only those with etcd.
    """
    try:
        return ask_signer(host, node, what, messages.SIGN, body, SignCredentialAnswer)
    except Refused as error:
        if error.rule != rule_names.CREDENTIAL_NOT_GRANTED or node.me is None or node.me.capable:
            raise
    if waiting := enrol.enrol(host, node, what):
        return waiting
    return ask_signer(host, node, what, messages.SIGN, body, SignCredentialAnswer)


def describe(name: str | None) -> str:
    return "the certificate of " + (name or "etcd's client port")


def ask_signer(
    host: Host,
    node: Node,
    what: str,
    kind: str,
    body: object,
    answer: type[T],
    *,
    signer: Member | None = None,
) -> T | Waiting:
    """Send a request to the signer, which may be this node. A temporary failure returns Waiting."""
    state = State(host, node)
    signer = signer or signer_member(state)
    if signer is None:
        return Waiting(what=what, waiting_for="a signer", why=why_no_signer(state))
    if signer.key == node.key:
        from keel.mesh.etcd.credentials import signing  # deferred, to keep the status fast

        return cast("T", signing.answer(host, signer, body))
    try:
        return rpc.call(host, node, signer, kind, body, answer).body
    except PeerError as error:
        if error.reason.startswith(rule_names.ANY_CREDENTIAL):
            raise Refused(error.reason, error.text, error.remedy()) from error
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def _revoke(host: Host, node: Node, name: str, note: files.CredentialNote) -> Waiting | None:
    """Remove the files and keys at once, and the note once the signer has confirmed (A3)."""
    host.files.remove(host.paths.installed_credential(name))
    for kind in certs.Algorithm:
        host.files.remove(host.paths.credential_key(name, kind))
    what = f"the revocation of the certificates of {name}"
    # A signer that came back from a backup lacks the later certificates.
    for certificate in (note.certificate, *note.earlier):
        body = messages.RevokeCredential(name=NodeName(name), certificate=certificate)
        answer = ask_signer(host, node, what, messages.REVOKE, body, RevokeAnswer)
        if isinstance(answer, Waiting):
            return answer
    host.files.remove(host.paths.credentials / name)
    return None


def render_files(
    roots: Iterable[x509.Certificate], leaf: x509.Certificate, key: Secret
) -> dict[str, bytes]:
    """Return a program's files, in the order in which they are written."""
    return {TRUST: _trust_pem(roots, leaf), KEY: key.reveal(), CERTIFICATE: certs.pem(leaf)}


def _trust_pem(roots: Iterable[x509.Certificate], leaf: x509.Certificate) -> bytes:
    """Put the leaf's root first. The operator recognizes new files by that root's fingerprint."""
    return b"".join(map(certs.pem, sorted(roots, key=lambda root: root.subject != leaf.issuer)))


def make_directory(host: Host, name: str) -> Path:
    directory = host.paths.installed_credential(name)
    host.files.make_dir(directory.parent, mode=0o755)
    host.files.make_dir(directory, mode=0o755)
    return directory


def _install(host: Host, name: str, leaf: x509.Certificate, owner: str) -> None:
    """Write each file whose content, mode or owner is wrong."""
    directory = make_directory(host, name)
    key = _key(host, name, certs.algorithm_of(leaf))
    contents = render_files(files.load_roots(host), leaf, key)
    if not certs.key_matches(key, leaf):
        del contents[KEY]  # keel's copy is lost. Keep the installed key until the renewal.
    for file, raw in contents.items():
        path = directory / file
        intact = set_aside.readable(host, path) == raw
        if not intact or host.files.access(path) != (MODE, host.files.owner_name(owner)):
            require_user(host, name, owner)  # the account may have been deleted
            host.files.write(path, raw, mode=MODE, owner=owner)


def is_user(host: Host, owner: str) -> bool:
    """Accept the name of an account, or a numeric user ID with or without an account."""
    if re.fullmatch(r"0|[1-9][0-9]{0,9}", owner) and int(owner) <= MAX_UID:
        return True
    is_number = owner.removeprefix("+").isdigit()  # `id` accepts more spellings of a number
    return not (is_number or host.proc.run(["id", "-u", "--", owner], check=False).returncode)


def require_user(host: Host, name: str, owner: str) -> None:
    if not is_user(host, owner):
        raise Refused(
            "no-such-user",
            f"this machine has no user named {owner}",
            f"run `keel mesh etcd credentials {name} --owner USER` with a user name that"
            " `getent passwd` lists, or with a numeric user ID such as 1000",
        )


def fetch_programs(
    host: Host,
    node: Node,
    members: Container[SigningKey],
    *,
    timeout_seconds: float = PROBE_SECONDS,
) -> Mapping[SigningKey, Mapping[str, Program]]:
    """Return the members' programs by name. Members that do not respond are left out."""
    others = [m for m in node.view.members if m.key in members and m.key != node.key]
    answers = rpc.poll(
        host, node, others, Ask(), messages.HELD, ProgramsAnswer, timeout_seconds=timeout_seconds
    )
    by_key = {member.key: answer.programs for member, answer in answers.items()}
    if node.key in members:
        by_key[node.key] = report_programs(host).programs
    return {key: {program.name: program for program in by_key[key]} for key in by_key}


def report_programs(host: Host) -> ProgramsAnswer:
    """Return this member's programs, and whether each program uses its newest certificate."""
    programs = []
    for name, note in files.load_credentials(host).items():
        if note.revoked or note.certificate is None:
            continue
        in_use = note.acknowledged if note.owner is None else note.told == digest(host, note)
        program = Program(name=name, certificate=note.certificate, in_use=in_use, owner=note.owner)
        programs.append(program)
    return ProgramsAnswer(programs=tuple(programs))


def pending_commands(host: Host) -> dict[str, files.CredentialNote]:
    """Return the programs whose command must still run."""
    return {
        name: note
        for name, note in files.load_credentials(host).items()
        if note.told and note.certificate and not note.revoked and note.told != digest(host, note)
    }


def load_command(host: Host, name: str) -> str:
    return os.fsdecode(host.files.read(host.paths.installed_credential(name) / COMMAND) or b"")


def is_service(host: Host, name: str) -> bool:
    return load_command(host, name).startswith(OF_SERVICE)


def mark_in_use(host: Host, name: str, in_use: str) -> None:
    """Record the digest of the files that the program uses, unless it has been revoked since."""
    if note := files.load_credential(host, name):
        files.save_credential(host, name, replace(note, told=in_use))


def digest(host: Host, note: files.CredentialNote) -> str:
    leaf = certs.parse_certificate(note.certificate or b"")
    return hashlib.sha256(_trust_pem(files.load_roots(host), leaf) + certs.pem(leaf)).hexdigest()
