"""A member's part of programs' certificates: asked of the signer, laid, renewed, made known.

(P1) The note is on disk first, and each step follows from it: the tend goes on where a command was
     cut off. Only who holds the tend's lock changes any of it.
(P2) A program's key stays the same until it is revoked, or a root with another kind of key signs.
     So each of its files is replaced in one step, and none contradicts another.
(P3) A command is run once the files are new, never after the first ones: nobody has read them yet.
     One that fails is told, and is run again by each pass. It is root's, so it stands where the
     channel's process can't write.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Mapping
from datetime import datetime
from typing import TypeVar, cast

from cryptography import x509
from msgspec import Struct
from msgspec.structs import replace

from keel.errors import DeadlinePassed, KeelError, PeerError, PkiRejected, Refused, StateCorrupt
from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcdca import credentialsigning
from keel.mesh.etcdconf import localetcd
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RevokeAnswer
from keel.mesh.etcdmsg.credentialmessages import (
    HELD,
    REVOKE,
    SIGN,
    Program,
    ProgramsAnswer,
    RevokeCredential,
    SignCredential,
    SignCredentialAnswer,
)
from keel.mesh.etcdpki import Credential, certs, chain
from keel.mesh.etcdpki.certs import Algorithm
from keel.mesh.etcdpki.profile import Kind
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.credentialnotes import CredentialNote, certificate_of, is_due
from keel.mesh.etcdstate.signer import algorithm, root_of, signer_member, why_none
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import CREDENTIALS
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Access, Host
from keel.types import NodeName, Secret, SigningKey

T = TypeVar("T")
NAME = "programs"
CERTIFICATE, KEY, TRUST, COMMAND = "cert.pem", "key.pem", "ca.pem", "command"
CLIENT_PORT = "etcd's client port"
MODE = 0o400
COMMAND_SECONDS = 30.0
COMMANDS = 3
"""In one pass, so that those that hang leave time for what comes after them."""


class ProgramCertificate(Struct, frozen=True, kw_only=True):
    """`elsewhere`: nobody renews it but a person."""

    name: str
    not_after: datetime
    elsewhere: bool


def issued(host: Host) -> tuple[ProgramCertificate, ...]:
    """The newest of each program that this member keeps."""
    return tuple(
        ProgramCertificate(
            name=name, not_after=held.not_valid_after_utc, elsewhere=note.owner is None
        )
        for name, note in files.load_credentials(host).items()
        if not note.revoked and (held := certificate_of(note)) is not None
    )


def keep(state: State) -> StepResult:
    """Renew what is a month old, lay what is not as it has to be, and tell the programs. One that
    fails stops no other."""
    host = state.host
    names = host.files.names(host.paths.credentials)
    if not names:
        return nothing(NAME, "no program has a certificate from this member")
    failed: list[KeelError] = []
    waiting = []
    for name in names:
        try:
            left = settle(host, state.node, name)
        except KeelError as error:
            failed.append(error)
            continue
        if left is not None:
            waiting.append(left)
    untold = untold_programs(host)
    for name in untold[:COMMANDS]:
        try:
            _tell(host, name)
        except Refused as error:
            failed.append(error)
    if failed:
        raise failed[0]
    if waiting:
        return waits(NAME, *waiting)
    if untold:
        return done(NAME, f"new files for {', '.join(untold)}", is_open=len(untold) > COMMANDS)
    return nothing(NAME, f"{', '.join(names)}: each has its files")


def settle(host: Host, node: Node, name: str) -> Waiting | None:
    """One program's certificate and files as its note wants them (P1); what that waits for."""
    note = files.load_credential(host, name)
    if note is None:
        return None  # a command was cut off before it promised anything
    if note.revoked:
        return _end(host, node, name, note.certificate)
    if note.owner is None:
        return None
    waiting = None
    if _wants_another(host, note):
        found = certified(host, node, name, _key(host, name, algorithm(State(host), programs=True)))
        if isinstance(found, Waiting):
            waiting = found
        else:
            note = replace(note, certificate=found)
            files.save_credential(host, name, note)
    if note.certificate is not None:
        _lay(host, name, note)
    return waiting


def certified(host: Host, node: Node, name: str | None, key: Secret) -> bytes | Waiting:
    """The signer's certificate (DER) for this key of a program, or without a name of the client
    port, checked; or what it waits for. Refused when the signer says no."""
    what = what_of(name)
    left = localetcd.held_up(host, node, what)
    if left is not None:
        return left
    request = etcdpki.new_request(key, node.address)
    body = SignCredential(name=NodeName(name) if name else None, request=request)
    said = ask_signer(host, node, what, SIGN, body, SignCredentialAnswer)
    if isinstance(said, Waiting):
        return said
    try:
        made = Credential(leaf=certs.parse_certificate(said.certificate), chain=(), key=key)
        now, roots = host.clock.now(), files.load_roots(host)
        kind = Kind.PROGRAM if name else Kind.SERVER
        chain.check_credential(made, roots, kind=kind, now=now, address=node.address, program=name)
    except PkiRejected as error:
        return Waiting(what=what, waiting_for="the signer", why=error.summary())
    return said.certificate


def what_of(name: str | None) -> str:
    return f"the certificate of {name or CLIENT_PORT}"


def contents(
    roots: Iterable[x509.Certificate], leaf: x509.Certificate, key: Secret
) -> Mapping[str, bytes]:
    """The files that a program reads, the certificate last. The first root is the one that signed
    it: by that a person tells new files from old ones."""
    signer_first = sorted(roots, key=lambda one: one.subject != leaf.issuer)
    return {
        TRUST: b"".join(map(certs.pem, signer_first)),
        KEY: key.reveal(),
        CERTIFICATE: certs.pem(leaf),
    }


def programs_of(
    host: Host, node: Node, members: Container[SigningKey]
) -> Mapping[SigningKey, Mapping[str, Program]]:
    """What these members say of their programs, by name: those that answer."""
    others = [one for one in node.view.members if one.key in members and one.key != node.key]
    asked = [one for one in others if f"{CREDENTIALS}.v1" in one.versions]
    heard = rpc.poll(host, node, asked, Ask(), HELD, ProgramsAnswer, timeout_seconds=PROBE_SECONDS)
    said = {one.key: answer.programs for one, answer in heard.items()}
    if node.key in members:
        said[node.key] = kept(host).programs
    return {key: {one.name: one for one in programs} for key, programs in said.items()}


def kept(host: Host) -> ProgramsAnswer:
    """The programs for which this member keeps a certificate."""
    found = []
    for name, note in files.load_credentials(host).items():
        if note.revoked or note.certificate is None:
            continue
        in_use = note.acknowledged if note.owner is None else _is_told(host, name, note)
        program = Program(name=name, certificate=note.certificate, in_use=in_use, owner=note.owner)
        found.append(program)
    return ProgramsAnswer(programs=tuple(found))


def refuse_no_user(host: Host, name: str, owner: str) -> None:
    """Also for a number, which `id` takes and no file is given to."""
    is_number = owner.removeprefix("+").isdigit()
    if is_number or host.proc.run(["id", "-u", "--", owner], check=False).returncode:
        raise Refused(
            "no-such-user",
            f"this machine has no user called {owner}",
            f"`keel mesh etcd credentials {name} --owner USER` with one that `getent passwd` lists",
        )


def drop(host: Host) -> None:
    """This node is no member any more: its programs' files go, and what they prove is revoked."""
    host.files.remove(host.paths.laid_credentials)


def _wants_another(host: Host, note: CredentialNote) -> bool:
    """Also when this node does not trust its root any more."""
    held = certificate_of(note)
    if held is None or is_due(held, host.clock.now()):
        return True
    return root_of(State(host), held, programs=True) is None


def ask_signer(
    host: Host, node: Node, what: str, kind: str, body: object, answer: type[T]
) -> T | Waiting:
    """What the signer says about this member's programs, or what may change by itself until it can;
    its own no is Refused."""
    signer = signer_member(State(host, node))
    if signer is None:
        return Waiting(what=what, waiting_for="a signer", why=why_none(State(host, node)))
    if f"{CREDENTIALS}.v1" not in signer.versions:
        why = "its keel is older and signs none: upgrade it there"
        return Waiting(what=what, waiting_for=signer.display, why=why)
    if signer.key == node.key:
        return cast("T", credentialsigning.answer(host, signer, body))
    try:
        return rpc.call(host, node, signer, kind, body, answer).body
    except PeerError as error:
        if error.reason.startswith("credential-"):
            raise Refused(error.reason, error.text, error.remedy()) from error
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def _end(host: Host, node: Node, name: str, newest: bytes | None) -> Waiting | None:
    """Files and key go at once, the note once the signer has revoked what they prove."""
    host.files.remove(host.paths.laid_credential(name))
    for kind in Algorithm:
        host.files.remove(host.paths.credential_key(name, kind))
    what = f"the revocation of {name}'s certificate"
    body = RevokeCredential(name=NodeName(name), certificate=newest)
    said = ask_signer(host, node, what, REVOKE, body, RevokeAnswer)
    if isinstance(said, Waiting):
        return said
    host.files.remove(host.paths.credentials / name)
    return None


def _lay(host: Host, name: str, note: CredentialNote) -> None:
    """Each file that is not there, not whole or not its owner's alone is written anew."""
    place = host.paths.laid_credential(name)
    for directory in (place.parent, place):
        host.files.make_dir(directory, mode=0o755)
    owner = note.owner or ""
    access = Access(mode=MODE, owner=owner)
    for file, raw in _wanted(host, name, note).items():
        if _held(host, name, file) != raw or host.files.access(place / file) != access:
            refuse_no_user(host, name, owner)  # it may have gone since
            host.files.write(place / file, raw, mode=MODE, owner=owner)
    if not note.told:  # P3
        _note_told(host, name, note)


def _wanted(host: Host, name: str, note: CredentialNote) -> Mapping[str, bytes]:
    leaf = certs.parse_certificate(note.certificate or b"")
    key = _key(host, name, certs.algorithm_of(leaf))
    return contents(files.load_roots(host), leaf, key)


def _key(host: Host, name: str, kind: Algorithm) -> Secret:
    return files.make_key(host, host.paths.credential_key(name, kind), kind)


def _held(host: Host, name: str, file: str) -> bytes | None:
    try:
        return host.files.read(host.paths.laid_credential(name) / file)
    except StateCorrupt:
        return None


def untold_programs(host: Host) -> list[str]:
    """Whose files are newer than what its command ended well after; who was tried last comes
    last."""
    found = [
        (note.tried is not None, note.tried, name)
        for name, note in files.load_credentials(host).items()
        if note.told and not _is_told(host, name, note)
    ]
    return [name for *_, name in sorted(found)]


def command_of(host: Host, name: str) -> str:
    """What is run once the program's files are new."""
    return (host.files.read(host.paths.laid_credential(name) / COMMAND) or b"").decode()


def _is_told(host: Host, name: str, note: CredentialNote) -> bool:
    return note.told == _digest(host, name, note)


def _digest(host: Host, name: str, note: CredentialNote) -> str:
    """Names the files, and tells nothing of them."""
    wanted = _wanted(host, name, note)
    return hashlib.sha256(wanted[TRUST] + wanted[CERTIFICATE]).hexdigest()


def _tell(host: Host, name: str) -> None:
    """Run its command, outside the tend's sandbox; Refused (credential-command) when that ends
    badly."""
    note = files.load_credential(host, name)
    assert note is not None  # noqa: S101  # it was just read
    command = command_of(host, name)
    unit = f"keel-credential-{name}"
    launcher = (
        *("systemd-run", "--quiet", "--collect", "--wait", "--service-type=exec"),
        f"--unit={unit}",
        f"--description=keel: new certificate of {name}",  # the command would stand in the journal
        f"--property=RuntimeMaxSec={COMMAND_SECONDS:.0f}",
        *("--", "/bin/sh", "-c", command.replace("$", "$$")),  # systemd would fill in its own
    )
    why = ""
    try:
        if command:
            ended = host.proc.run(launcher, timeout_seconds=COMMAND_SECONDS + 5, check=False)
            why = f"ended with status {ended.returncode}" if ended.returncode else ""
    except DeadlinePassed:
        why = f"was not done in {COMMAND_SECONDS:.0f} s"
    if not why:
        _note_told(host, name, note)
        return
    files.save_credential(host, name, replace(note, tried=host.clock.now()))
    raise Refused(
        "credential-command",
        f"{name} has a new certificate, and the command that tells it {why}",
        f"`journalctl -u {unit}` has its words; the timer tries again",
    )


def _note_told(host: Host, name: str, note: CredentialNote) -> None:
    told = replace(note, told=_digest(host, name, note), tried=None)
    files.save_credential(host, name, told)
