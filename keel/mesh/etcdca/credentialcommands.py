"""`keel mesh etcd credentials`: what an operator asks for, on whichever member.

(O1) A directory for use elsewhere appears whole or not at all, and never replaces anything.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from msgspec import Struct, structs
from msgspec.structs import replace

from keel.errors import EtcdError, Refused
from keel.mesh.etcdca import credentials
from keel.mesh.etcdca.renew import HANDSHAKE_SECONDS
from keel.mesh.etcdconf import localetcd
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdmsg.credentialmessages import LIST, CredentialsAnswer, IssuedCredential
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.credentialnotes import CredentialNote, certificate_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import name_of
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.types import LOCALHOST


class ListedProgram(Struct, frozen=True, kw_only=True):
    """One program's newest certificate. `owner`: of one for whom keel keeps the files there; `path`
    and `run` are known on its member alone. `untried`: why no etcd was asked with new files."""

    member: str
    name: str
    not_after: datetime | None = None
    serial: str | None = None
    owner: str | None = None
    path: Path | None = None
    run: str = ""
    untried: str = ""


def listing(host: Host, node: Node) -> tuple[list[ListedProgram], str]:
    """This member's own, by its disk, and the others' by the signer's and their own word; why those
    are missing, if they are."""
    own = {
        name: _own(host, node, name)
        for name, note in files.load_credentials(host).items()
        if not note.revoked
    }
    issued, why = _issued(host, node)
    others = [one for one in issued if one.member != node.key or one.name not in own]
    said = credentials.programs_of(host, node, {one.member for one in others} - {node.key})
    found = [
        ListedProgram(
            member=name_of(node.roster, one.member),
            name=one.name,
            not_after=one.not_after,
            serial=one.serial,
            owner=held.owner if (held := said.get(one.member, {}).get(one.name)) else None,
        )
        for one in others
    ]
    found += own.values()
    return sorted(found, key=lambda one: (one.member, one.name)), why


def provide(
    host: Host, node: Node, name: str, owner: str, run: str | None
) -> ListedProgram | Waiting:
    """A program of that user's gets its files, and keeps them for ever; already so is fine. `run`:
    the command after each renewal; None leaves it as it was."""
    with store.between_passes(host):
        held = _held(host, name)
        credentials.refuse_no_user(host, name, owner)
        if held.certificate is not None and held.owner is None:
            raise Refused(
                "credential-elsewhere",
                f"{name} is used elsewhere, by `--out`",
                "choose another name, or `--revoke` it first",
            )
        wanted = replace(held, owner=owner)
        place, before = host.paths.laid_credential(name), credentials.command_of(host, name)
        run = before if run is None else run
        signs, whose = held.certificate is None, f"for {owner} alone"
        left = localetcd.held_up(host, node, credentials.what_of(name)) if signs else None
        plan = Plan.of(
            (signs, "sign", name, "a certificate for a year, renewed every month"),
            (
                (held, before) != (wanted, run),
                "write",
                str(place),
                f"certificate, key and roots, {whose}",
            ),
        )
        host.begin(replace(plan, waiting=() if left is None else (left,)))
        if run != before:
            for directory in (place.parent, place):
                host.files.make_dir(directory, mode=0o755)
            host.files.write(place / credentials.COMMAND, run.encode(), mode=credentials.MODE)
        if held != wanted:
            files.save_credential(host, name, wanted)
        return credentials.settle(host, node, name) or _own(host, node, name)


def export(host: Host, node: Node, name: str, to: Path) -> ListedProgram:
    """The files of a program or a person elsewhere, in a new directory (O1); their key is nowhere
    else. Refused (file-taken, credential-here, credential-not-now): nothing was written."""
    with store.between_passes(host):
        held = _held(host, name)
        if held.owner is not None:
            raise Refused(
                "credential-here",
                f"{name} is a program's on this member, which has its own key",
                "choose another name for what is used elsewhere",
            )
        refuse_taken(host, to)
        left = localetcd.held_up(host, node, credentials.what_of(name))
        if left is not None:
            raise _not_now(left)
        files_there = "a new directory with certificate, key and roots, root's alone"
        host.begin(
            Plan.of(
                (True, "sign", name, "a certificate for a year"),
                (True, "write", str(to), files_there),
            )
        )
        key = files.new_key(host, signer.algorithm(State(host), programs=True))
        certificate = credentials.certified(host, node, name, key)
        if isinstance(certificate, Waiting):
            raise _not_now(certificate)
        made = certs.parse_certificate(certificate)
        contents = credentials.contents(files.load_roots(host), made, key)
        whole = written_aside(host, to, contents)
        untried = _try(host, whole / "tried.pem", contents)
        before = certificate_of(held)
        stays = held.acknowledged and before is not None and before.issuer == made.issuer
        note = replace(held, certificate=certificate, acknowledged=stays)
        files.save_credential(host, name, note)
        host.files.rename(whole, to)
    return structs.replace(_own(host, node, name), path=to, untried=untried)


def _not_now(left: Waiting) -> Refused:
    remedy = "nothing was written; type the same again once that is over"
    return Refused("credential-not-now", left.text, remedy)


def _try(host: Host, file: Path, contents: Mapping[str, bytes]) -> str:
    """Why this member's etcd could not be asked with new files; Refused where it answers keel, and
    not them."""
    etcd = host.etcd_at(LOCALHOST)
    try:
        etcd.status(timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError as error:
        return error.summary()
    host.files.write(file, contents[credentials.CERTIFICATE] + contents[credentials.KEY])
    try:
        etcd.status(credential=file, timeout_seconds=HANDSHAKE_SECONDS)
    except EtcdError as error:
        host.files.remove(file.parent)
        raise Refused(
            "credential-not-now",
            f"etcd on this member does not take the new certificate: {error.summary()}",
            "nothing was written; type the same again, and look at `keel mesh etcd status`",
        ) from error
    host.files.remove(file)
    return ""


def written_aside(host: Host, to: Path, contents: Mapping[str, bytes]) -> Path:
    """A directory with these files, root's alone, which is to be renamed to that name (O1)."""
    whole = to.with_name(f".{to.name}.keel")
    host.files.remove(whole)
    host.files.make_dir(whole, owner="root")
    for file, raw in contents.items():
        host.files.write(whole / file, raw)
    return whole


def refuse_taken(host: Host, to: Path) -> None:
    """Nothing is replaced (O1)."""
    if host.files.exists(to):
        raise Refused(
            "file-taken",
            f"{to} is there already",
            "name a new directory; if a command that was cut off wrote this one, it is whole",
        )


def revoke(host: Host, node: Node, name: str) -> Waiting | None:
    """End all certificates of that name that this member got: its files here at once, the rest once
    the signer hears of it. Refused (credential-unknown)."""
    with store.between_passes(host):
        held = files.load_credential(host, name)
        if held is None:
            _refuse_unknown(host, node, name)
        place = host.paths.laid_credential(name)
        host.begin(
            Plan.of(
                (True, "revoke", name, "etcd takes none of its certificates any more"),
                (host.files.exists(place), "remove", str(place), "certificate, key and roots"),
            )
        )
        held = held or CredentialNote(since=host.clock.now())
        files.save_credential(host, name, replace(held, revoked=True))
        return credentials.settle(host, node, name)


def _held(host: Host, name: str) -> CredentialNote:
    """What is known of the last one, or the first note. Refused while that is being revoked, and on
    a node without a root."""
    if files.load_intermediate(host) is None:
        raise Refused(
            "no-certificate",
            "this node is no member of the etcd cluster, and knows no root",
            "run it on a member: `keel mesh etcd status` names them",
        )
    held = files.load_credential(host, name) or CredentialNote(since=host.clock.now())
    if held.revoked:
        raise Refused(
            "credential-not-now",
            f"the signer has not revoked the last certificate of {name} yet",
            "nothing was changed; `keel mesh etcd tend` asks again, or says what it waits for",
        )
    return held


def _refuse_unknown(host: Host, node: Node, name: str) -> None:
    """The signer may know of one that this disk forgot."""
    issued, why = _issued(host, node)
    if not any((one.member, one.name) == (node.key, name) for one in issued):
        raise Refused(
            "credential-unknown",
            f"this member got no certificate for {name}"
            + (f", as far as it knows: {why}" if why else ""),
            "`keel mesh etcd credentials` lists them, each with the member to type this on",
        )


def _issued(host: Host, node: Node) -> tuple[tuple[IssuedCredential, ...], str]:
    """What the signer knows of, or why it does not say."""
    said = credentials.ask_signer(host, node, "the list", LIST, Ask(), CredentialsAnswer)
    return ((), said.text) if isinstance(said, Waiting) else (said.credentials, "")


def _own(host: Host, node: Node, name: str) -> ListedProgram:
    """By the note on this disk; without one a name that nobody promised anything for."""
    note = files.load_credential(host, name) or CredentialNote(since=host.clock.now())
    held = certificate_of(note)
    return ListedProgram(
        member=node.name,
        name=name,
        not_after=held.not_valid_after_utc if held else None,
        serial=certs.serial_of(held) if held else None,
        owner=note.owner,
        path=host.paths.laid_credential(name) if note.owner else None,
        run=credentials.command_of(host, name),
    )
