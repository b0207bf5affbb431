"""`keel mesh etcd signer`: show, export, move or replace the signer."""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from keel import codec
from keel.cli import prompt, values
from keel.cli.command_types import Report, absolute, argument, changes, report
from keel.errors import UsageError
from keel.mesh.etcd.signer import export as signer_export, move as signer_move
from keel.mesh.membership import members
from keel.mesh.monitoring import signer_view
from keel.mesh.node import store
from keel.ports import Host
from keel.record_types import fields_of

ACTS = ("export", "move", "replace")


@changes(
    "keel mesh etcd signer move b",
    argument("act", "|".join(ACTS), "what to do", nargs="?", choices=ACTS),
    argument("what", "NODE|FILE", "of move and of export", nargs="?"),
    argument("--from", "PATH", "an export, or the old signer's /var/lib/keel/etcd", dest="source"),
    argument("--passphrase-file", "FILE", "use its first line instead of asking; - for stdin"),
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
    """Alone it says who signs, whether it answers, and how long all works without it. `export FILE`
    writes its keys, encrypted. `move NODE`, on the signer, has that member sign instead. `replace
    --from PATH`, on another member, signs on with the same root when the signer is gone. Nothing
    restarts. Without --from it makes a new root."""
    if act == "replace" and what:
        raise UsageError(f"`replace` takes the signer's keys as `--from {what}`")
    if source and act != "replace":
        raise UsageError("--from goes with `replace`")
    if passphrase_file and act != "export" and not source:
        raise UsageError("--passphrase-file goes with `export` and with `replace --from`")
    if "-" in (what, source):
        raise UsageError("a file's name is needed here, not - for a standard stream")
    if act in ("export", "move"):
        if not what:
            raise UsageError(f"`{act}` needs {'a member' if act == 'move' else 'a new file'}")
        if act == "move":
            return _move(host, _read(values.read_name, what))
        return _export(host, absolute(_read(values.read_path, what)), passphrase_file)
    if source:
        return _replace(host, absolute(source), passphrase_file)
    if act == "replace":
        signer_export.begin_new_root(host, store.require(host))
        return _report_signer("this node", "`keel mesh etcd rotate-ca --follow` shows the progress")
    return _show(host)


def _read(reader: Callable[[str], str], text: str) -> str:
    try:
        return reader(text)
    except ValueError as error:
        raise UsageError(str(error)) from error


def _show(host: Host) -> Report:
    view = signer_view.describe_signer(host, store.require(host))
    state = "answers" if view.answers else "does not answer" if view.member else "was removed"
    lines = [f"{view.signer} signs with root g{view.generation}, and {state}"]
    if view.since:
        lines.append(f"since {codec.time_text(view.since)}")
    if view.ends:
        ends = f"then {view.ends_of}'s certificate ends"
        lines.append(f"if it is lost, etcd serves until {codec.format_time(view.ends)}: {ends}")
    if view.here:
        exported = codec.time_text(view.exported) if view.exported else "never"
        lines.append(f"its keys were exported: {exported}")
    return report("keel.signer/1", "\n".join(lines), **fields_of(view))


def _export(host: Host, file: Path, passphrase: str | None) -> Report:
    ask = partial(prompt.read_passphrase, passphrase, twice=True)
    signer_export.export(host, store.require(host), file, ask)
    note = "keep it anywhere but on the members, and the passphrase elsewhere"
    return report("keel.signer-export/1", str(file), path=str(file), notes=(note,))


def _move(host: Host, name: str) -> Report:
    node = store.require(host)
    to = members.find(node.view, name)
    waiting = signer_move.move(host, node, to)
    if waiting is not None:
        text, hint = waiting.text, f"hint: {waiting.remedy}"
        return report("keel.signer-moved/1", text, signer=to.display, waiting=text, notes=(hint,))
    return _report_signer(to.display)


def _replace(host: Host, source: Path, passphrase: str | None) -> Report:
    ask = partial(prompt.read_passphrase, passphrase, twice=False)
    gone = signer_export.replace(
        host, store.require(host), source, None if os.path.isdir(source) else ask
    )
    return _report_signer("this node", f"if {gone} is gone for good, `keel mesh remove {gone}`")


def _report_signer(name: str, hint: str = "") -> Report:
    notes = (f"hint: {hint}",) if hint else ()
    return report("keel.signer-moved/1", f"{name} signs now", signer=name, notes=notes)
