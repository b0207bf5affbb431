"""Keeps the certificates of this member's programs: requests, installs and renews them.

Every step follows from the program's note, so the tend finishes an interrupted command. Changes
need the tend's lock. A renewal keeps the key, so the files can be replaced one by one. A program's
command runs as root, so it is stored in /etc/keel, where the channel cannot write.
"""

import hashlib
import os
from collections.abc import Container, Iterable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import TypeVar, cast

from cryptography import x509

from keel.errors import DeadlinePassed, KeelError, PeerError, PkiRejected, Refused
from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.credentials import signing as credential_signing
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RevokeAnswer, credentialmessages as messages
from keel.mesh.etcdmsg.credentialmessages import Program, ProgramsAnswer, SignCredentialAnswer
from keel.mesh.etcdpki import Credential, certs, chain
from keel.mesh.etcdpki.profile import BACKDATED, CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import algorithm, signer_member, signing_issuer, why_no_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import CREDENTIALS
from keel.mesh.node import launcher, set_aside
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.record_types import replace
from keel.types import NodeName, Secret, SigningKey

T = TypeVar("T")
CERTIFICATE, KEY, TRUST, COMMAND = "cert.pem", "key.pem", "ca.pem", "command"
MODE = 0o400
COMMAND_SECONDS = 30.0
MAX_COMMANDS = 3  # per pass, so that hanging commands leave time for the other steps
RENEW_AFTER = timedelta(days=30)  # of a year, so the signer may be away for eleven months


def maintain(state: State) -> StepResult:
    """Reconcile every program, then run the pending commands. One failure stops no other."""
    host = state.host
    names = host.files.names(host.paths.credentials)
    if not names:
        return nothing("no program has a certificate from this member")
    errors: list[KeelError] = []
    waiting = []
    for name in names:
        try:
            if obstacle := reconcile(host, state.node, name):
                waiting.append(obstacle)
        except KeelError as error:
            errors.append(error)
    pending = pending_commands(host)
    for name in list(pending)[:MAX_COMMANDS]:
        try:
            _run_command(host, name, pending[name])
        except Refused as error:
            errors.append(error)
    if errors:
        raise errors[0]
    if waiting:
        return waits(*waiting)
    if pending:
        more = len(pending) > MAX_COMMANDS
        return done(f"new files for {', '.join(pending)}", is_open=more)
    return nothing(f"{', '.join(names)}: each has its files")


def reconcile(host: Host, node: Node, name: str) -> Waiting | None:
    """Bring one program's certificate and files in line with its note."""
    note = files.load_credential(host, name)
    if note is not None and note.revoked:
        return _revoke(host, node, name, note)
    if note is None and host.files.exists(host.paths.installed_credential(name) / CERTIFICATE):
        raise Refused(
            "credential-forgotten",
            f"keel's note of {name} is lost, so its certificate is not renewed",
            f"`keel mesh etcd credentials {name} --owner USER` again",
        )
    if note is None or note.owner is None:
        return None
    state, owner, waiting = State(host), note.owner, None
    if note.leaf is None or _is_due(state, name, note.leaf):
        key = _key(host, name, algorithm(state, programs=True))
        result = request_certificate(host, node, name, key)
        if isinstance(result, Waiting):
            waiting = result
        else:
            note = replace(note, certificate=certs.der(result))
            files.save_credential(host, name, note)
    if note.leaf is not None:
        _install(host, name, note.leaf, owner)
        if not note.told:  # the program has read no files before these, so no command runs
            _mark_in_use(host, name, note)
    return waiting


def _is_due(state: State, name: str, leaf: x509.Certificate) -> bool:
    age = state.host.clock.now() - leaf.not_valid_before_utc  # negative if a fast clock issued it
    return (
        not timedelta(0) <= age < BACKDATED + RENEW_AFTER
        or signing_issuer(state, leaf, programs=True) is None
        or not certs.key_matches(_key(state.host, name, certs.algorithm_of(leaf)), leaf)
    )


def _key(host: Host, name: str, kind: certs.Algorithm) -> Secret:
    return files.make_key(host, host.paths.credential_key(name, kind), kind)


def request_certificate(
    host: Host, node: Node, name: str | None, key: Secret
) -> x509.Certificate | Waiting:
    """Get and verify a certificate for a program, or without a name for etcd's client port."""
    what = describe(name)
    if waiting := local_etcd.until_clock_trusted(host, node, what):
        return waiting
    request = etcdpki.new_request(key, node.address)
    body = messages.SignCredential(name=NodeName(name) if name else None, request=request)
    answer = ask_signer(host, node, what, messages.SIGN, body, SignCredentialAnswer)
    if isinstance(answer, Waiting):
        return answer
    now, roots = host.clock.now(), files.load_roots(host)
    kind = CertificateKind.PROGRAM if name else CertificateKind.SERVER
    try:
        new = Credential(leaf=certs.parse_certificate(answer.certificate), chain=(), key=key)
        chain.check_credential(new, roots, kind=kind, now=now, address=node.address, program=name)
    except PkiRejected as error:
        return Waiting(what=what, waiting_for="the signer", why=error.summary())
    return new.leaf


def describe(name: str | None) -> str:
    return "the certificate of " + (name or "etcd's client port")


def ask_signer(
    host: Host, node: Node, what: str, kind: str, body: object, answer: type[T]
) -> T | Waiting:
    """Send a request to the signer, which may be this node. Only a final refusal is raised."""
    state = State(host, node)
    signer = signer_member(state)
    if signer is None:
        return Waiting(what=what, waiting_for="a signer", why=why_no_signer(state))
    if not signer.speaks(CREDENTIALS):
        why = "its keel is older and signs none: upgrade it there"
        return Waiting(what=what, waiting_for=signer.display, why=why)
    if signer.key == node.key:
        return cast("T", credential_signing.answer(host, signer, body))
    try:
        return rpc.call(host, node, signer, kind, body, answer).body
    except PeerError as error:
        if error.reason.startswith("credential-"):
            raise Refused(error.reason, error.text, error.remedy()) from error
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def _revoke(host: Host, node: Node, name: str, note: files.CredentialNote) -> Waiting | None:
    """Remove the files and keys at once, and the note when the signer has revoked them."""
    host.files.remove(host.paths.installed_credential(name))
    for kind in certs.Algorithm:
        host.files.remove(host.paths.credential_key(name, kind))
    what = f"the revocation of {name}'s certificate"
    body = messages.RevokeCredential(name=NodeName(name), certificate=note.certificate)
    answer = ask_signer(host, node, what, messages.REVOKE, body, RevokeAnswer)
    if isinstance(answer, Waiting):
        return answer
    host.files.remove(host.paths.credentials / name)
    return None


def render_files(
    roots: Iterable[x509.Certificate], leaf: x509.Certificate, key: Secret
) -> dict[str, bytes]:
    """A program's files, in the order in which they are written."""
    return {TRUST: _trust_pem(roots, leaf), KEY: key.reveal(), CERTIFICATE: certs.pem(leaf)}


def _trust_pem(roots: Iterable[x509.Certificate], leaf: x509.Certificate) -> bytes:
    """The leaf's root comes first: the operator tells new files from old by its fingerprint."""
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
        del contents[KEY]  # keel's copy was lost: the installed key serves until the renewal
    for file, raw in contents.items():
        path = directory / file
        intact = set_aside.readable(host, path) == raw
        if not intact or host.files.access(path) != (MODE, owner):
            require_user(host, name, owner)  # the account may have been deleted
            host.files.write(path, raw, mode=MODE, owner=owner)


def require_user(host: Host, name: str, owner: str) -> None:
    is_number = owner.removeprefix("+").isdigit()  # `id` accepts a UID, but files need a name
    if is_number or host.proc.run(["id", "-u", "--", owner], check=False).returncode:
        raise Refused(
            "no-such-user",
            f"this machine has no user called {owner}",
            f"`keel mesh etcd credentials {name} --owner USER` with one that `getent passwd` lists",
        )


def fetch_programs(
    host: Host, node: Node, members: Container[SigningKey]
) -> Mapping[SigningKey, Mapping[str, Program]]:
    """Ask members for their programs, by name. Members that do not answer are left out."""
    others = [m for m in node.view.members if m.key in members and m.key != node.key]
    able = [member for member in others if member.speaks(CREDENTIALS)]
    answers = rpc.poll(
        host, node, able, Ask(), messages.HELD, ProgramsAnswer, timeout_seconds=PROBE_SECONDS
    )
    by_key = {member.key: answer.programs for member, answer in answers.items()}
    if node.key in members:
        by_key[node.key] = report_programs(host).programs
    return {key: {program.name: program for program in by_key[key]} for key in by_key}


def report_programs(host: Host) -> ProgramsAnswer:
    programs = []
    for name, note in files.load_credentials(host).items():
        if note.revoked or note.certificate is None:
            continue
        in_use = note.acknowledged if note.owner is None else note.told == _digest(host, note)
        program = Program(name=name, certificate=note.certificate, in_use=in_use, owner=note.owner)
        programs.append(program)
    return ProgramsAnswer(programs=tuple(programs))


def pending_commands(host: Host) -> dict[str, files.CredentialNote]:
    """The programs whose command has yet to succeed with new files, least recently tried first."""
    pending = [
        (name, note)
        for name, note in files.load_credentials(host).items()
        if note.told and not note.revoked and note.told != _digest(host, note)
    ]
    return dict(sorted(pending, key=lambda item: (item[1].tried is not None, item[1].tried)))


def load_command(host: Host, name: str) -> str:
    return os.fsdecode(host.files.read(host.paths.installed_credential(name) / COMMAND) or b"")


def _run_command(host: Host, name: str, note: files.CredentialNote) -> None:
    """Run the command in a transient unit, outside the tend's sandbox."""
    command, unit = load_command(host, name), f"keel-credential-{name}"
    argv = launcher.command_line(
        ("/bin/sh", "-c", command),
        description=f"new certificate of {name}",
        seconds=COMMAND_SECONDS,
        options=(f"--unit={unit}",),
    )
    failure = ""
    try:
        if command:
            result = host.proc.run(argv, timeout_seconds=COMMAND_SECONDS, check=False)
            failure = f"ended with status {result.returncode}" if result.returncode else ""
    except DeadlinePassed:
        failure = f"was not done in {COMMAND_SECONDS:.0f} s"
    if failure:
        files.save_credential(host, name, replace(note, tried=host.clock.now()))
        raise Refused(
            "credential-command",
            f"{name} has a new certificate, and the command that tells it {failure}",
            f"`journalctl -u {unit}` has its output; the timer tries again",
        )
    _mark_in_use(host, name, note)


def _mark_in_use(host: Host, name: str, note: files.CredentialNote) -> None:
    files.save_credential(host, name, replace(note, told=_digest(host, note), tried=None))


def _digest(host: Host, note: files.CredentialNote) -> str:
    leaf = certs.parse_certificate(note.certificate or b"")
    return hashlib.sha256(_trust_pem(files.load_roots(host), leaf) + certs.pem(leaf)).hexdigest()
