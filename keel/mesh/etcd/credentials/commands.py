"""`keel mesh etcd credentials`: lists, provides, exports and revokes programs' certificates."""

import os
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from msgspec import Struct

from keel.errors import EtcdError, Refused
from keel.mesh.etcd.ca import renew
from keel.mesh.etcd.credentials import gate as credential_gate, programs as credentials
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdmsg.credentialmessages import LIST, CredentialsAnswer, IssuedCredential
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.record_types import replace
from keel.types import LOCALHOST

NEW_DIRECTORY = "name a new directory; if a command that was cut off wrote this one, it is whole"


class ListedProgram(Struct, frozen=True, kw_only=True):
    """A program's newest certificate. `path` and `run` are known only on its own member."""

    member: str
    name: str
    not_after: datetime | None = None
    serial: str | None = None
    owner: str | None = None
    path: Path | None = None
    run: str = ""
    untried: str = ""  # why exported files could not be tried with etcd


def list_programs(host: Host, node: Node) -> tuple[list[ListedProgram], str]:
    """The programs of all members. Without the signer only this member's, and the reason."""
    notes = files.load_credentials(host)
    own = [name for name, note in notes.items() if not note.revoked]
    rows = [_local_row(host, node, name) for name in own]
    issued, why = _ask_list(host, node)
    others = [entry for entry in issued if entry.member != node.key or entry.name not in own]
    elsewhere = {entry.member for entry in others} - {node.key}
    programs = credentials.fetch_programs(host, node, elsewhere)
    for entry in others:
        program = programs.get(entry.member, {}).get(entry.name)
        row = ListedProgram(
            member=node.name_of(entry.member),
            name=entry.name,
            not_after=entry.not_after,
            serial=entry.serial,
            owner=program.owner if program else None,
        )
        rows.append(row)
    return sorted(rows, key=lambda row: (row.member, row.name)), why


def provide(
    host: Host, node: Node, name: str, owner: str, run: str | None
) -> ListedProgram | Waiting:
    """Install and keep renewing a certificate for a local user. `run` is the command to run after
    each renewal; None keeps the current one."""
    with store.between_passes(host):
        note = _load_note(host, name)
        credentials.require_user(host, name, owner)
        if note.certificate is not None and note.owner is None:
            raise Refused(
                "credential-elsewhere",
                f"{name} is used elsewhere, by `--out`",
                "choose another name, or `--revoke` it first",
            )
        directory = host.paths.installed_credential(name)
        old_run = credentials.load_command(host, name)
        run = old_run if run is None else run
        is_new, changes = note.certificate is None, (note.owner, old_run) != (owner, run)
        what = credentials.describe(name)
        waiting = local_etcd.until_clock_trusted(host, node, what) if is_new else None
        host.begin(
            (is_new, "sign", name, "a certificate for a year, renewed every month"),
            (changes, "write", str(directory), f"certificate, key and roots, for {owner} alone"),
            Plan(waiting=(waiting,) if waiting else ()),
        )
        if run != old_run:
            credentials.make_directory(host, name)
            host.files.write(
                directory / credentials.COMMAND, os.fsencode(run), mode=credentials.MODE
            )
        if note.owner != owner:
            files.save_credential(host, name, replace(note, owner=owner))
        return credentials.reconcile(host, node, name) or _local_row(host, node, name)


def export(host: Host, node: Node, name: str, to: Path) -> ListedProgram:
    """Write a certificate for use elsewhere to a new directory. keel keeps no copy of its key."""
    with store.between_passes(host):
        note = _load_note(host, name)
        if note.owner is not None:
            raise Refused(
                "credential-here",
                f"{name} is a program's on this member, which has its own key",
                "choose another name for what is used elsewhere",
            )
        store.refuse_existing(host, to, NEW_DIRECTORY)
        if waiting := local_etcd.until_clock_trusted(host, node, credentials.describe(name)):
            raise _not_now(waiting)
        what = "a new directory with certificate, key and roots, root's alone"
        host.begin((True, "sign", name, "a certificate for a year"), (True, "write", str(to), what))
        key = files.new_key(host, signer.algorithm(State(host), programs=True))
        leaf = credentials.request_certificate(host, node, name, key)
        if isinstance(leaf, Waiting):
            raise _not_now(leaf)
        contents = credentials.render_files(files.load_roots(host), leaf, key)
        staged = stage_directory(host, to, contents)
        untried = _try_with_etcd(host, staged / "tried.pem", contents)
        if note.leaf is None or note.leaf.issuer != leaf.issuer:
            note = replace(note, acknowledged=False)
        files.save_credential(host, name, replace(note, certificate=certs.der(leaf)))
        host.files.rename(staged, to)
    return replace(_local_row(host, node, name), path=to, untried=untried)


def _not_now(waiting: Waiting) -> Refused:
    remedy = "nothing was written; type the same again once that is over"
    return Refused("credential-not-now", waiting.text, remedy)


def _try_with_etcd(host: Host, file: Path, contents: Mapping[str, bytes]) -> str:
    """Refuse new files that the local etcd rejects. If it is down, return the reason instead."""
    etcd = host.etcd_at(LOCALHOST)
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
            f"etcd on this member does not take the new certificate: {error.summary()}",
            "nothing was written; type the same again, and look at `keel mesh etcd status`",
        ) from error
    host.files.remove(file)
    return ""


def stage_directory(host: Host, to: Path, contents: Mapping[str, bytes]) -> Path:
    """Write the files beside `to`, so that one rename makes them all appear."""
    staged = to.with_name(f".{to.name}.keel")
    host.files.remove(staged)
    host.files.make_dir(staged, owner="root" if host.machine.is_root() else None)
    for file, raw in contents.items():
        host.files.write(staged / file, raw)
    return staged


def revoke(host: Host, node: Node, name: str) -> Waiting | None:
    """Remove the program's files now, and have the signer revoke all its certificates."""
    with store.between_passes(host):
        note = files.load_credential(host, name)
        if note is None:  # the signer may know a certificate that this disk lost
            issued, why = _ask_list(host, node)
            if not any((entry.member, entry.name) == (node.key, name) for entry in issued):
                raise credential_gate.unknown_program(name, why and f", as far as it knows: {why}")
            note = files.CredentialNote(since=host.clock.now())
        directory = host.paths.installed_credential(name)
        host.begin(
            (True, "revoke", name, "etcd takes none of its certificates any more"),
            (host.files.exists(directory), "remove", str(directory), "certificate, key and roots"),
        )
        files.save_credential(host, name, replace(note, revoked=True))
        return credentials.reconcile(host, node, name)


def _load_note(host: Host, name: str) -> files.CredentialNote:
    if files.load_intermediate(host) is None:
        raise Refused(
            "no-certificate",
            "this node is no member of the etcd cluster, and knows no root",
            "run it on a member: `keel mesh etcd status` names them",
        )
    note = files.load_credential(host, name) or files.CredentialNote(since=host.clock.now())
    if note.revoked:
        raise Refused(
            "credential-not-now",
            f"the signer has not revoked the last certificate of {name} yet",
            "nothing was changed; `keel mesh etcd tend` asks again, or says what it waits for",
        )
    return note


def _ask_list(host: Host, node: Node) -> tuple[tuple[IssuedCredential, ...], str]:
    """The signer's list of certificates, or why there is none."""
    answer = credentials.ask_signer(host, node, "the list", LIST, Ask(), CredentialsAnswer)
    return ((), answer.text) if isinstance(answer, Waiting) else (answer.credentials, "")


def _local_row(host: Host, node: Node, name: str) -> ListedProgram:
    note = files.load_credential(host, name) or files.CredentialNote(since=host.clock.now())
    return ListedProgram(
        member=node.name,
        name=name,
        not_after=note.leaf.not_valid_after_utc if note.leaf else None,
        serial=certs.serial_of(note.leaf) if note.leaf else None,
        owner=note.owner,
        path=host.paths.installed_credential(name) if note.owner else None,
        run=credentials.load_command(host, name),
    )
