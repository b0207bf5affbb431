"""`keel mesh etcd credentials` manages the certificates with which programs connect to etcd."""

import shlex
import stat
from functools import partial
from pathlib import Path
from typing import Any

from keel.cli import prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, report
from keel.cli.help_text import special
from keel.formats import codec
from keel.mesh.etcd.credentials import (
    commands as credential_commands,
    gate as credential_gate,
    programs,
    refused_clients,
    validity,
)
from keel.mesh.etcd.signer import offline
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import lost_records
from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.mesh.reconcile import etcd_client
from keel.mesh.recovery import signer_files
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.results.errors import UsageError
from keel.results.outcome import Waiting
from keel.values.types import parse_name

ACTS = ("owner", "run", "out", "bundle", "revoke", "acknowledge")


def _read_command(text: str) -> str:
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise UsageError("the COMMAND is not valid UTF-8, which systemd requires") from error
    return text


@changes(
    "keel mesh etcd credentials patroni --owner postgres",
    argument("name", "NAME", "a name of your choice for the program", nargs="?"),
    argument(
        "--owner",
        "USER",
        "install the files on this node, readable only by this user (a name or a numeric ID)",
    ),
    argument(
        "--run",
        "COMMAND",
        "run this command as root after each renewal. Without --owner, also run it now",
        type=_read_command,
    ),
    argument(
        "--out", "DIR", "write the files to a new directory, for use elsewhere", type=absolute
    ),
    argument(
        "--acknowledge",
        "FINGERPRINT",
        "during a root rotation: confirm that the program NAME has its new files. Get FINGERPRINT"
        " in the directory where you installed them, with `openssl x509 -noout -fingerprint -sha256"
        " -in ca.pem`",
    ),
    flag("--revoke", "revoke all certificates of the program, and remove its files from this node"),
    special(
        argument(
            "--bundle",
            "FILE",
            "sign with this recovery key or export, and write to --out (default: ./NAME)",
            type=absolute,
        )
    ),
    special(
        argument(
            "--passphrase-file",
            "FILE",
            "with --bundle: read the passphrase from the first line of FILE (- for standard input)",
        )
    ),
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
    """Create, list or revoke the certificates that programs need to connect to etcd.

    Without options, the command lists the programs' certificates from all members. Every
    certificate in the state `valid` gives full access to etcd.

    For a program on this node, use --owner. The certificate, its key and the root certificates are
    installed in /etc/keel/credentials/NAME, and keel renews them every month. For a container, give
    the numeric ID of its user, and mount that whole directory.

    Give --run for a program that reads its files only at its start. Members run such commands one
    at a time, for at most five minutes each. Once the program is set up, try the command with
    `keel mesh etcd credentials NAME --run COMMAND`.

    For a program on another machine, use --out. That certificate is valid for a year, and is not
    renewed.

    A certificate belongs to the member on which you create it. Run --revoke on that member. When a
    member is removed, all its certificates are revoked.

    Special cases:

    If the signer is unreachable, use --bundle with the mesh's recovery key. A file from `keel mesh
    etcd signer export` also works outside the mesh, and needs no root privileges. The certificate
    is valid for a week, and cannot be revoked.
    """
    chosen = [bool(owner), bool(out or bundle), bool(acknowledge), revoke]
    if sum(chosen) > 1:
        raise UsageError("use only one of --owner, --out (or --bundle), --acknowledge and --revoke")
    if run is not None and not owner and (any(chosen) or not run):
        raise UsageError("use --run with --owner, or with only a NAME and a COMMAND to run now")
    if passphrase_file and not bundle:
        raise UsageError("--passphrase-file can only be used with --bundle")
    if not (any(chosen) or run):
        return _list(host, name)
    name = _read_name(name)
    if bundle:
        return _from_bundle(host, name, bundle, passphrase_file, out or absolute(name))
    node = store.require(host)
    state = State(host, node)
    answer = partial(report, "keel.credential/1")
    if acknowledge:
        credential_gate.acknowledge(host, name, acknowledge)
        return answer(f"Acknowledged that {name} uses its new files.", name=name, acknowledged=True)
    if run and not owner:
        tried = credential_commands.try_command(host, node, name, run)
        return answer(f"The command of {name} has succeeded.", **_document(tried))
    result: credential_commands.ListedProgram | Waiting | None
    enrol = etcd_client.get_certificate if etcd_client.needs_certificate(state) else None
    if owner:
        result = credential_commands.provide(host, node, name, owner, run, enrol)
    elif out:
        result = credential_commands.export(host, node, name, out, enrol)
    else:
        result = credential_commands.revoke(host, node, name)
    if isinstance(result, Waiting):
        pending = f"Not finished yet: {result.text}. keel retries automatically."
        notes = () if revoke else _without_signer(state, name, result)
        return answer(pending, name=name, waiting=result.text, notes=notes)
    if result is None:
        text = f"Revoked the certificates of {name}."
        return answer(text, name=name, revoked=True, notes=_forgotten(state, name))
    return _created(state, result, owner, run)


def _without_signer(state: State, name: str, waiting: Waiting) -> tuple[str, ...]:
    signer = signer_member(state)
    if not (state.node.view.recovery_key and signer and waiting.waiting_for == signer.display):
        return ()
    return (
        f"hint: {signer.display} is the signer. For a certificate that lasts a week, run `keel mesh"
        f" etcd credentials {name} --bundle FILE` with the recovery key as FILE",
    )


def _created(
    state: State, result: credential_commands.ListedProgram, owner: str | None, run: str | None
) -> Report:
    untested = f"The new files could not be tested against etcd: {result.untried}"
    notes = [untested] if result.untried else []
    notes += _closed_directory(state.host, owner)
    if run:
        trial = shlex.join(["keel", "mesh", "etcd", "credentials", result.name, "--run", run])
        notes.append(f"hint: once {result.name} is set up, try its command: {trial}")
    if owner and etcd_client.is_client(state):
        voters = ",".join(etcd_client.endpoints(state))
        notes.append(f"this node runs no etcd, so the program's endpoints are {voters}")
    text = "\n".join(_files(result.path).values())
    return report("keel.credential/1", text, **_document(result), notes=notes, verbatim=True)


def _forgotten(state: State, name: str) -> list[str]:
    if state.authority is None or not lost_records.is_doubtful(state):
        return []
    return [
        f"warning: {name} may have had further certificates, because the signer's list of"
        " certificates may be incomplete",
        "hint: run `keel mesh etcd rotate-ca start --follow` to replace the root",
    ]


def _closed_directory(host: Host, owner: str | None) -> list[str]:
    """keel sets the modes below /etc/keel, but that directory's own mode is the operator's."""
    directory = host.paths.installed_credentials.parent
    mode, _ = host.files.access(directory) or (stat.S_IXOTH, "")
    if not owner or mode & stat.S_IXOTH or host.files.owner_name(owner) == "root":
        return []
    return [
        f"warning: {owner} may be unable to read the files, because {directory} has mode {mode:o}",
        f"hint: run `chmod o+x {directory}`",
    ]


def _read_name(text: str | None) -> str:
    if text is None:
        raise UsageError("the NAME of the program is missing")
    try:
        return parse_name(text)
    except ValueError as error:
        raise UsageError(str(error)) from error


def _list(host: Host, name: str | None) -> Report:
    node = store.require(host)
    listed, why_partial = credential_commands.list_programs(host, node)
    matching = [program for program in listed if name in (None, program.name)]
    rows = [
        (p.member, p.name, p.owner, codec.to_json(p.not_after), p.state, _command_cell(node, p))
        for p in matching
    ]
    notes = []
    if refused_clients.ongoing(host, host.units.state(ETCD_UNIT)):
        notes.append("warning: this node's etcd refuses a client, which may still use older files")
        notes.append("hint: run `keel mesh status`")
    if why_partial:
        notes.append(f"Only this node's certificates are shown, because {why_partial}")
    ended = (validity.Validity.EXPIRED, validity.Validity.ROOT_REPLACED)
    for program in matching:
        if program.state in ended and program.owner is None:
            notes.append(f"etcd rejects the certificate of {program.name}")
            notes.append(validity.Exported(member=program.member, name=program.name).hint)
    if name is not None and not matching:
        notes.append(f"hint: to create credentials for {name}, add --owner USER or --out DIR")
    return report(
        "keel.credentials/1",
        render.table(("MEMBER", "NAME", "USER", "EXPIRES", "STATE", "RUN"), rows),
        credentials=[_document(program) for program in matching],
        complete=not why_partial,
        notes=notes,
    )


def _command_cell(node: store.Node, program: credential_commands.ListedProgram) -> str:
    """A command may be secret, so it stays on its member."""
    is_elsewhere = program.owner is not None and program.member != node.name
    return f"<see {program.member}>" if is_elsewhere else " ".join(program.run.splitlines())


def _from_bundle(host: Host, name: str, bundle: Path, passphrase: str | None, to: Path) -> Report:
    ask = partial(prompt.read_passphrase, host.console, passphrase, twice=False)
    leaf, root, time = offline.issue_offline(
        host, name, bundle, lambda: signer_files.open_from(host, bundle, ask).state, to
    )
    exported = codec.time_text(time)
    expiry = codec.format_time(leaf.not_valid_after_utc)
    fingerprint = certs.fingerprint(root)
    paths = _files(to)
    notes = (
        f"Created a certificate that is valid until {expiry}, and cannot be revoked.",
        f"Signed with root g{certs.generation_of(root)} from the signer's files of {exported}.",
        f"The root's fingerprint is {fingerprint}.",
    )
    return report(
        "keel.credential/1",
        "\n".join(paths.values()),
        verbatim=True,
        name=name,
        not_after=expiry,
        root=fingerprint,
        exported=exported,
        **paths,
        notes=notes,
    )


def _document(program: credential_commands.ListedProgram) -> dict[str, Any]:
    names = ("member", "name", "state", "serial", "not_after", "owner", "run")
    return {name: getattr(program, name) for name in names} | _files(program.path)


def _files(directory: Path | None) -> dict[str, Any]:
    names = {"certificate": programs.CERTIFICATE, "key": programs.KEY, "ca": programs.TRUST}
    return {kind: str(directory / name) for kind, name in names.items() if directory}
