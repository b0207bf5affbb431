"""`keel mesh etcd signer` shows, exports, moves or replaces the signer."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from keel.cli import prompt, values
from keel.cli.command_types import Report, absolute, argument, changes, report
from keel.cli.help_text import special
from keel.formats import codec
from keel.mesh.etcd.signer import export as signer_export, move as signer_move
from keel.mesh.membership import commands, members
from keel.mesh.membership.records import Direction
from keel.mesh.monitoring.observing import signer_view
from keel.mesh.node import store
from keel.mesh.recovery import signer_escrow, signer_files
from keel.mesh.replace import signer_role
from keel.ports import Host
from keel.results.errors import UsageError
from keel.results.remedy import Case, run, when
from keel.values.record_types import fields_of

ACTS = ("export", "move", "replace")


@changes(
    "keel mesh etcd signer move oslo",
    argument(
        "act",
        "|".join(ACTS),
        "move the keys to another member; export and replace are special cases",
        nargs="?",
        choices=ACTS,
    ),
    argument("what", "NODE|FILE", "the member to move to, or the file to export to", nargs="?"),
    special(
        argument(
            "--from",
            "PATH",
            "with replace: the mesh's recovery key, an export, or a copy of the old signer's"
            " /var/lib/keel/etcd",
            dest="source",
        )
    ),
    special(
        argument(
            "--passphrase-file",
            "FILE",
            "with export or --from: read the passphrase from the first line of FILE"
            " (- for standard input)",
        )
    ),
    read_only=lambda options: options["act"] is None,
)
def signer(
    host: Host,
    *,
    act: str | None,
    what: str | None,
    source: str | None,
    passphrase_file: str | None,
) -> Report:
    """Show or move the signer, the member that signs etcd's certificates.

    Without arguments, the command shows which member is the signer, whether it responds, and how
    long etcd would work without it.

    On the signer, `move NODE` makes that member the signer, and removes the keys from this node. If
    the signer's machine is dead, use `keel mesh replace` with the recovery key.

    Special cases:

    On the signer, `export FILE` writes the signer's keys to a new file that is encrypted with a
    passphrase. `keel mesh etcd credentials --bundle` can issue a certificate from that file,
    even outside the mesh.

    To take over the role of a dead signer without replacing its machine, run `keel mesh etcd signer
    replace --from recovery.key` on another member that runs etcd. The root certificate stays the
    same, and nothing restarts. A signer that has lost the root's key gets the key back with the
    same command.

    Without --from, `replace` creates a new root certificate, and etcd restarts on one member at a
    time. The old signer must be removed first, and the other members must trust this node. The
    command prints the commands for that.
    """
    if act == "replace" and what:
        raise UsageError(f"`replace` takes no argument. To read the keys from {what}, use --from")
    if source and act != "replace":
        raise UsageError("--from can only be used with `replace`")
    if passphrase_file and act != "export" and not source:
        raise UsageError("--passphrase-file can only be used with `export` or `replace --from`")
    if "-" in (what, source):
        raise UsageError(
            "the signer's keys need a file name, and cannot use - for a standard stream"
        )
    if act in ("export", "move"):
        if not what:
            missing = "a member" if act == "move" else "a new file"
            raise UsageError(f"`{act}` needs the name of {missing}")
        if act == "move":
            return _move(host, _read(values.read_name, what))
        return _export(host, absolute(_read(values.read_path, what)), passphrase_file)
    if source:
        return _replace(host, absolute(source), passphrase_file)
    if act == "replace":
        direction = signer_export.begin_new_root(host, store.require(host))
        text = "Made this node the signer, and started to distribute a new root certificate."
        if direction is Direction.NOW:
            text += f" The old roots are no longer trusted, and {signer_export.OUTAGE}."
        hint = "run `keel mesh etcd rotate-ca --follow` to watch the progress"
        return _report_signer("this node", text, hint)
    return _show(host)


def _read(reader: Callable[[str], str], text: str) -> str:
    try:
        return reader(text)
    except ValueError as error:
        raise UsageError(str(error)) from error


def _show(host: Host) -> Report:
    node = store.require(host)
    view = signer_view.describe_signer(host, node)
    root = f"root certificate number {view.generation} (g{view.generation})"
    lines = [f"The signer is {view.signer}, with {root}."]
    if view.here:
        lines.append("This node is the signer.")
    elif view.answers:
        lines.append("The signer responds.")
    elif view.member:
        lines.append("The signer does not respond.")
    else:
        lines.append("The signer was removed from the mesh.")
    if view.since:
        lines.append(f"The signer or the roots last changed at {codec.time_text(view.since)}.")
    if view.ends:
        expiry = codec.format_time(view.ends)
        first = f"a certificate of {view.ends_of} expires first, at {expiry}"
        lines.append(f"If the signer stays offline, {first}.")
    if view.here and view.exported:
        lines.append(f"The keys were last exported at {codec.time_text(view.exported)}.")
    take_over = (
        "hint: to make this node the signer, run `keel mesh etcd signer replace --from FILE` with"
        " the recovery key as FILE"
    )
    notes = (take_over,) if node.view.recovery_key and not (view.here or view.answers) else ()
    return report("keel.signer/1", "\n".join(lines), notes=notes, **fields_of(view))


def _export(host: Host, file: Path, passphrase: str | None) -> Report:
    ask = partial(prompt.read_passphrase, host.console, passphrase, twice=True)
    signer_export.export(host, store.require(host), file, ask)
    note = (
        "hint: move the export to a machine outside the mesh, and store the passphrase separately"
    )
    return report("keel.signer-export/1", str(file), path=str(file), notes=(note,), verbatim=True)


def _move(host: Host, name: str) -> Report:
    node = store.require(host)
    to = members.find(node.view, name)
    waiting = signer_move.move(host, node, to, signer_escrow.publish)
    if waiting is not None:
        return report(
            "keel.signer-moved/1",
            f"Not finished yet: {waiting.text}.",
            signer=to.display,
            waiting=waiting.text,
            notes=(f"hint: {waiting.remedy}",),
        )
    return _report_signer(to.display, f"The signer is now {to.display}.")


def _replace(host: Host, source: Path, passphrase: str | None) -> Report:
    ask = partial(prompt.read_passphrase, host.console, passphrase, twice=False)
    node = store.require(host)
    previous = signer_role.take(host, node, partial(signer_files.open_from, host, source, ask))
    hints = [f"keep {source} outside the mesh, and not on this node"] if source.is_file() else []
    if previous == node.key:
        return _report_signer("this node", "This node has the root's key again.", *hints)
    name = node.name_of(previous)
    if node.view.by_key(previous):
        hints.insert(0, str(when(Case.LOST, [name], run(commands.replace(node.view, [previous])))))
    return _report_signer("this node", f"Made this node the signer instead of {name}.", *hints)


def _report_signer(name: str, text: str, *hints: str) -> Report:
    notes = tuple(f"hint: {hint}" for hint in hints)
    return report("keel.signer-moved/1", text, signer=name, notes=notes)
