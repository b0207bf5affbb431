"""`keel mesh etcd credentials`: certificates for programs, on a member and elsewhere."""

from functools import partial
from pathlib import Path
from typing import Any

from keel import codec
from keel.cli import prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, report
from keel.errors import UsageError
from keel.mesh.etcd.credentials import (
    commands as credential_commands,
    gate as credential_gate,
    programs,
)
from keel.mesh.etcd.signer import offline
from keel.mesh.etcdpki import certs
from keel.mesh.node import store
from keel.outcome import Waiting
from keel.ports import Host
from keel.types import parse_name

ACTS = ("owner", "out", "bundle", "revoke", "acknowledge")


@changes(
    "keel mesh etcd credentials patroni --owner postgres",
    argument("name", "NAME", "what the program is called here", nargs="?"),
    argument("--owner", "USER", "for a program of this user on this member"),
    argument("--run", "COMMAND", "with --owner: what to run, as root, after each renewal"),
    argument("--out", "DIR", "for use elsewhere: write to a new directory", type=absolute),
    argument(
        "--acknowledge",
        "FINGERPRINT",
        "while the root is replaced: new files are in place elsewhere, and openssl prints"
        " this fingerprint of their ca.pem",
    ),
    argument("--bundle", "FILE", "as --out, for a week, from a signer's export", type=absolute),
    argument("--passphrase-file", "FILE", "its first line opens --bundle; - for stdin"),
    flag("--revoke", "end every certificate that it was given"),
    read_only=lambda options: not any(map(options.get, ACTS)),
    own_files_only=lambda options: options["bundle"],
)
def credentials(
    host: Host,
    *,
    name: str | None,
    owner: str | None,
    run: str | None,
    out: Path | None,
    acknowledge: str | None,
    bundle: Path | None,
    passphrase_file: str | None,
    revoke: bool,
) -> Report:
    """Without options: a list of all. With --owner: certificate, key and roots below
    /etc/keel/credentials/NAME, readable by that user alone and renewed every month, for ever. With
    --out: the same in a new directory, for a year, to be taken elsewhere. All of a member's go with
    it when it is removed. With --bundle it needs no cluster, and no root for your own files."""
    chosen = [bool(owner), bool(out or bundle), bool(acknowledge), revoke]
    if sum(chosen) > 1:
        raise UsageError("choose one of --owner, --out, --acknowledge and --revoke")
    if (run is not None and not owner) or (passphrase_file and not bundle):
        raise UsageError("--run goes with --owner, and --passphrase-file with --bundle")
    if not any(chosen):
        return _list(host, name)
    if name is None:
        raise UsageError("name the program")
    try:
        name = parse_name(name)
    except ValueError as error:
        raise UsageError(str(error)) from error
    if bundle:
        return _from_bundle(host, name, bundle, passphrase_file, out or absolute(name))
    node, answer = store.require(host), partial(report, "keel.credential/1")
    if acknowledge:
        credential_gate.acknowledge(host, name, acknowledge)
        return answer(f"{name} has its new files", name=name, acknowledged=True)
    result: credential_commands.ListedProgram | Waiting | None
    if owner:
        result = credential_commands.provide(host, node, name, owner, run)
    elif out:
        result = credential_commands.export(host, node, name, out)
    else:
        result = credential_commands.revoke(host, node, name)
    if isinstance(result, Waiting):
        return answer(f"{result.text}; the timer goes on", name=name, waiting=result.text)
    if result is None:
        return answer(f"{name} revoked", name=name, revoked=True)
    notes = (f"it was not tried: {result.untried}",) if result.untried else ()
    text = "\n".join(_files(result.path).values())
    return answer(text, **_document(result), notes=notes)


def _list(host: Host, name: str | None) -> Report:
    listed, why_partial = credential_commands.list_programs(host, store.require(host))
    matching = [program for program in listed if name in (None, program.name)]
    rows = [(p.member, p.name, p.owner, codec.to_json(p.not_after)) for p in matching]
    return report(
        "keel.credentials/1",
        render.table(("MEMBER", "NAME", "USER", "ENDS"), rows),
        credentials=[_document(program) for program in matching],
        complete=not why_partial,
        notes=(f"only this member's own: {why_partial}",) if why_partial else (),
    )


def _from_bundle(host: Host, name: str, bundle: Path, passphrase: str | None, to: Path) -> Report:
    ask = partial(prompt.read_passphrase, passphrase, twice=False)
    leaf, root, time = offline.issue_offline(host, name, bundle, ask, to)
    exported, ends = codec.time_text(time), codec.format_time(leaf.not_valid_after_utc)
    paths, number, fingerprint = _files(to), certs.generation_of(root), certs.fingerprint(root)
    return report(
        "keel.credential/1",
        "\n".join(paths.values()),
        name=name,
        not_after=ends,
        root=fingerprint,
        exported=exported,
        **paths,
        notes=(f"by root g{number}, {fingerprint}, as exported {exported}; valid until {ends}",),
    )


def _document(program: credential_commands.ListedProgram) -> dict[str, Any]:
    names = ("member", "name", "serial", "not_after", "owner", "run")
    return {name: getattr(program, name) for name in names} | _files(program.path)


def _files(directory: Path | None) -> dict[str, Any]:
    names = {"certificate": programs.CERTIFICATE, "key": programs.KEY, "ca": programs.TRUST}
    return {kind: str(directory / name) for kind, name in names.items() if directory}
