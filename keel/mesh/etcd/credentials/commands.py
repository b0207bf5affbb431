"""`keel mesh etcd credentials` lists, installs, exports and revokes programs' certificates."""

import os
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path

from msgspec import Struct

from keel.mesh.etcd.ca import renew
from keel.mesh.etcd.credentials import (
    gate as credential_gate,
    programs as credentials,
    run_commands,
    turns,
    validity,
)
from keel.mesh.etcd.credentials.validity import Validity
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdmsg.credential_messages import LIST, CredentialsAnswer, IssuedCredential, Program
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import self_record, store
from keel.mesh.node.store import Node
from keel.places.unit_names import FAST_TIMER
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import EtcdError, PkiRejected, Refused
from keel.results.outcome import Plan, Waiting
from keel.values.record_types import replace
from keel.values.types import LOCALHOST

NEW_DIRECTORY = (
    "name a directory that does not exist yet. If an interrupted run of this command created the"
    " directory, its files are complete and can be used"
)
ENROL = "get this node's own certificate, which the signer requires first"
TRY_PAUSE_SECONDS = 2.0
RESTARTS = "(restart the service)"

Enrol = Callable[[Host], None] | None
"""Gets the first certificate of a member without etcd. None if that is not needed."""


class ListedProgram(Struct, frozen=True, kw_only=True):
    """A program's newest certificate. `path` and `run` are known only on the program's member."""

    member: str
    name: str
    state: Validity
    not_after: datetime | None = None
    serial: str | None = None
    owner: str | None = None
    path: Path | None = None
    run: str = ""
    untried: str = ""  # why exported files could not be tested against etcd


def list_programs(host: Host, node: Node) -> tuple[list[ListedProgram], str]:
    """Return the programs of all members.

    If the signer cannot be asked, return only this member's programs. The second value is then the
    reason, and is otherwise empty.
    """
    notes = files.load_credentials(host)
    own = [name for name, note in notes.items() if not note.revoked]
    rows = [_local_row(host, node, name) for name in own]
    issued, why = ask_list(host, node)
    others = [entry for entry in issued if entry.member != node.key or entry.name not in own]
    elsewhere = {entry.member for entry in others} - {node.key}
    programs = credentials.fetch_programs(host, node, elsewhere)
    for entry in others:
        program = programs.get(entry.member, {}).get(entry.name)
        row = ListedProgram(
            member=node.name_of(entry.member),
            name=entry.name,
            state=_reported_validity(host, program),
            not_after=entry.not_after,
            serial=entry.serial,
            owner=program.owner if program else None,
        )
        rows.append(row)
    return sorted(rows, key=lambda row: (row.member, row.name)), why


def _reported_validity(host: Host, program: Program | None) -> Validity:
    """The signer's list does not name the root, so only the program's member can tell."""
    if program is None:
        return Validity.UNKNOWN
    try:
        leaf = certs.parse_certificate(program.certificate)
        return validity.judge(leaf, files.load_roots(host), host.clock.now())
    except PkiRejected:
        return Validity.UNKNOWN


def provide(
    host: Host, node: Node, name: str, owner: str, run: str | None, enrol: Enrol = None
) -> ListedProgram | Waiting:
    """Install a certificate for a local user, and have the tend renew it.

    `run` is the command to run after each renewal. None keeps the current command.
    """
    with store.between_passes(host):
        _refuse_service(host, name)
        note = _load_note(host, name, enrol)
        credentials.require_user(host, name, owner)
        if note.certificate is not None and note.owner is None:
            raise Refused(
                "credential-elsewhere",
                f"the name {name} belongs to a certificate that was created with --out",
                f"choose another name. To reuse the name, run `keel mesh etcd credentials {name}"
                " --revoke`, then run this command again",
            )
        directory = host.paths.installed_credential(name)
        old_run = credentials.load_command(host, name)
        run = old_run if run is None else run
        is_new = note.certificate is None
        changes = (note.owner, old_run) != (owner, run)
        what = credentials.describe(name)
        waiting = local_etcd.until_clock_trusted(host, node, what) if is_new else None
        sign = f"get a certificate for {name} that is valid for a year and renewed every month"
        write = f"install the certificate, its key and the roots in {directory} for user {owner}"
        host.begin(
            (enrol is not None, "sign", "this node", ENROL),
            (is_new, "sign", name, sign),
            (changes, "write", str(directory), write),
            (changes and bool(run), "set-command", name, f"after each renewal, run `{run}`"),
            Plan(waiting=(waiting,) if waiting else ()),
        )
        if enrol is not None:
            enrol(host)
        if run != old_run:
            store_command(host, name, run)
        if note.owner != owner:
            files.save_credential(host, name, replace(note, owner=owner))
        return credentials.reconcile(host, node, name) or _local_row(host, node, name)


def try_command(host: Host, node: Node, name: str, run: str) -> ListedProgram:
    """Store the command of an installed program, and run it in this member's next turn.

    A failure on another member does not hold this run back.
    """
    with store.between_passes(host):
        _refuse_service(host, name)
        _require_installed(host, name)
        host.begin((True, "run", name, f"run `{run}` now, and after each renewal"))
        # After a failure, the other members wait until the new command has succeeded.
        has_failed = name in turns.failures(host)
        store_command(host, name, run)
        mark = credentials.STARTED if has_failed else credentials.REQUESTED
        credentials.mark_in_use(host, name, mark)
    host.units.start(FAST_TIMER, block=False)  # The passes continue after a Ctrl-C.
    said = None
    while True:
        with store.between_passes(host):
            _require_installed(host, name)
            waiting = run_commands.advance(host, node)
            if failure := turns.load(host).failures.get(name):
                raise run_commands.failed_here(host, name, failure.why)
            if name not in credentials.pending_commands(host):
                return _local_row(host, node, name)
        if waiting is not None:
            if waiting != said:
                host.console.say(f"Waiting for {waiting.waiting_for}: {waiting.why}")
            said = waiting
            host.console.waiting(
                "Waiting for the result. After Ctrl-C, keel runs the command anyway"
            )
        host.clock.sleep(TRY_PAUSE_SECONDS)


def _refuse_service(host: Host, name: str) -> None:
    if credentials.is_service(host, name):
        raise Refused(
            "credential-of-service",
            f"the spec sets the owner and the command of {name}",
            f"change services.{name} in {host.paths.spec}, and run `keel spec apply`",
        )


def _require_installed(host: Host, name: str) -> None:
    note = files.load_credential(host, name)
    if note is None or note.revoked or note.owner is None or note.certificate is None:
        raise Refused(
            "credential-not-installed",
            f"keel has installed no certificate for {name} on this node",
            f"run `keel mesh etcd credentials {name} --owner USER` first",
        )


def store_command(host: Host, name: str, run: str) -> None:
    directory = credentials.make_directory(host, name)
    host.files.write(directory / credentials.COMMAND, os.fsencode(run), mode=credentials.MODE)
    run_commands.forget(host, name)


def export(host: Host, node: Node, name: str, to: Path, enrol: Enrol = None) -> ListedProgram:
    """Write a certificate for use elsewhere to a new directory. keel keeps no copy of the key."""
    with store.between_passes(host):
        note = _load_note(host, name, enrol)
        if note.owner is not None:
            raise Refused(
                "credential-here",
                f"the name {name} belongs to a program on this node, whose key is not exported",
                "choose another name",
            )
        store.refuse_existing(host, to, NEW_DIRECTORY)
        if waiting := local_etcd.until_clock_trusted(host, node, credentials.describe(name)):
            raise _not_now(waiting)
        write = f"write the certificate, its key and the roots to {to}, readable only by root"
        host.begin(
            (enrol is not None, "sign", "this node", ENROL),
            (True, "sign", name, f"get a certificate for {name} that is valid for a year"),
            (True, "write", str(to), write),
        )
        # A path that cannot be written must fail before the signer records a certificate.
        host.files.remove(stage_directory(host, to, {}))
        if enrol is not None:
            enrol(host)
        key = files.new_key(host, signer.algorithm(State(host), programs=True))
        leaf = credentials.request_certificate(host, node, name, key)
        if isinstance(leaf, Waiting):
            raise _not_now(leaf)
        contents = credentials.render_files(files.load_roots(host), leaf, key)
        staged = stage_directory(host, to, contents)
        untried = _try_with_etcd(host, staged / "tried.pem", contents)
        if note.leaf is None or note.leaf.issuer != leaf.issuer:
            note = replace(note, acknowledged=False)
        files.save_credential(host, name, credentials.with_certificate(note, leaf))
        host.files.rename(staged, to)
    return replace(_local_row(host, node, name), path=to, untried=untried)


def _not_now(waiting: Waiting) -> Refused:
    remedy = "run the same command again when that is resolved. No files were written"
    return Refused("credential-not-now", waiting.text, remedy)


def _try_with_etcd(host: Host, file: Path, contents: Mapping[str, bytes]) -> str:
    """Test the new files against etcd, and refuse them if the request fails.

    If etcd does not respond at all, return the reason why the files were not tested.
    """
    state = State(host)
    remote = None if self_record.is_capable(host, state.spec) else signer.signer_member(state)
    etcd = host.etcd_at(remote.address if remote else LOCALHOST)
    try:
        etcd.status(timeout_seconds=renew.HANDSHAKE_SECONDS)
    except EtcdError as error:
        return error.summary()
    host.files.write(file, contents[credentials.CERTIFICATE] + contents[credentials.KEY])
    try:
        etcd.status(credential=file, timeout_seconds=renew.HANDSHAKE_SECONDS)
    except EtcdError as error:
        host.files.remove(file.parent)
        raise Refused(
            "credential-not-now",
            f"a test request to etcd with the new certificate failed: {error.summary()}",
            "run the same command again once `keel mesh status` shows that etcd serves on"
            f" {remote.display if remote else 'this node'}. No files were written",
        ) from error
    host.files.remove(file)
    return ""


def stage_directory(host: Host, to: Path, contents: Mapping[str, bytes]) -> Path:
    """Write the files to a directory beside `to`, so that one rename makes them all appear."""
    staged = to.with_name(f".{to.name}.keel")
    host.files.remove(staged)
    host.files.make_dir(staged, owner="root" if host.machine.is_root() else None)
    for file, raw in contents.items():
        host.files.write(staged / file, raw)
    return staged


def revoke(host: Host, node: Node, name: str) -> Waiting | None:
    """Remove the program's files at once, and ask the signer to revoke all its certificates."""
    with store.between_passes(host):
        note = files.load_credential(host, name)
        if note is None:  # The signer may know a certificate that this disk has lost.
            issued, why = ask_list(host, node)
            if not any((entry.member, entry.name) == (node.key, name) for entry in issued):
                raise credential_gate.unknown_program(name, why)
            note = files.CredentialNote(since=host.clock.now())
        directory = host.paths.installed_credential(name)
        host.begin(
            (True, "revoke", name, f"revoke all certificates of {name}"),
            (host.files.exists(directory), "remove", str(directory), f"remove {directory}"),
        )
        files.save_credential(host, name, replace(note, revoked=True))
        return credentials.reconcile(host, node, name)


def _load_note(host: Host, name: str, enrol: Enrol) -> files.CredentialNote:
    if enrol is None and files.load_intermediate(host) is None:
        raise Refused(
            rule_names.NO_CERTIFICATE,
            "this node cannot get certificates for programs, because it has no etcd certificate",
            "run this command on a member that runs etcd",
        )
    note = files.load_credential(host, name) or files.CredentialNote(since=host.clock.now())
    if note.revoked:
        raise Refused(
            "credential-not-now",
            f"the signer has not revoked the previous certificate of {name} yet",
            "run `keel mesh etcd tend` to retry the revocation, then run this command again",
        )
    return note


def ask_list(
    host: Host, node: Node, signer: Member | None = None
) -> tuple[tuple[IssuedCredential, ...], str]:
    """Return the signer's list of certificates, and the reason if the list is not available."""
    answer = credentials.ask_signer(
        host, node, "the full list", LIST, Ask(), CredentialsAnswer, signer=signer
    )
    return ((), answer.text) if isinstance(answer, Waiting) else (answer.credentials, "")


def _local_row(host: Host, node: Node, name: str) -> ListedProgram:
    note = files.load_credential(host, name) or files.CredentialNote(since=host.clock.now())
    roots, now = files.load_roots(host), host.clock.now()
    return ListedProgram(
        member=node.name,
        name=name,
        state=validity.judge(note.leaf, roots, now) if note.leaf else Validity.PENDING,
        not_after=note.leaf.not_valid_after_utc if note.leaf else None,
        serial=certs.serial_of(note.leaf) if note.leaf else None,
        owner=note.owner,
        path=host.paths.installed_credential(name) if note.owner else None,
        run=RESTARTS
        if credentials.is_service(host, name)
        else credentials.load_command(host, name),
    )
