"""`keel spec show|check|apply` and `keel diff`."""

import errno
from collections.abc import Iterable, Iterator
from pathlib import Path

from keel.cli import remove, render
from keel.cli.command_types import Report, argument, changes, changes_text, reads, report
from keel.errors import DiskTrouble, Exit, NotRoot
from keel.mesh.node import spec_file, store
from keel.mesh.reconcile import apply as apply_flow, diff as differences
from keel.ports import Host
from keel.record_types import replace
from keel.spec import model, parse

FIXED = {
    "installation.mode": "a member of the cluster stays {now}: set it back, or nothing renews its"
    " certificates; `keel mesh leave` takes it out",
    "network.wireguard.interface": "a member keeps its interface: set it back to {now}, or leave"
    " and join again",
    "node.name": "a member keeps its name {now} until it leaves and joins again",
    "overlays.etcd": "a member of the cluster stays one: set it back to {now}; `keel mesh leave`"
    " takes it out",
}
"""The hint for each difference that apply leaves alone."""


def _read_spec(host: Host, path: Path | None, *, needed: bool = False) -> model.Spec:
    try:
        return spec_file.read_strict(host, path, needed=needed)
    except DiskTrouble as error:
        if error.error_number == errno.EACCES and not host.machine.is_root():
            raise NotRoot from error
        raise


@reads("keel spec show", needs_root=False)
def show(host: Host) -> Report:
    """Prints the spec as keel understands it, with every default filled in."""
    # given a path, the spec is not compared with the node's state, which only root may read
    spec = _read_spec(host, None if host.machine.is_root() else host.paths.spec)
    return report("keel.spec/1", parse.render_spec(spec), spec=parse.as_document(spec))


@reads(
    "keel spec check spec-new.yaml",
    argument("file", "FILE", "instead of the spec; - for stdin", nargs="?", type=Path),
    needs_root=False,
)
def check(host: Host, *, file: Path | None) -> Report:
    """Reads the spec, or FILE, and names the first fault with its dotted path and line. Exit status
    2 when there is one."""
    path = Path("/dev/stdin") if file == Path("-") else file or host.paths.spec
    spec = _read_spec(host, path, needed=True)
    if host.machine.is_root() and store.load(host) is not None:
        apply_flow.refuse_interface(host, spec)
    return report("keel.check/1", f"{path} is valid", valid=True)


@changes("keel spec apply --dry-run")
def apply(host: Host) -> Report:
    """Makes this node what the spec says and prints what it changed. Run again it changes nothing.
    On a node in no mesh there is nothing to change."""
    old_port = _old_port(apply_flow.differences(host), spec_file.read_strict(host))
    done = apply_flow.apply(host)
    if done.value.waiting is not None:
        pending = remove.report_pending(done.value.waiting)
        return replace(pending, notes=(*pending.notes, *old_port))
    notes = [f"waits for {w.waiting_for}: {w.why}" for w in done.value.left.waiting]
    notes += _fixed(apply_flow.fixed_differences(host, spec_file.read_strict(host)))
    if done.value.restart_due:
        notes += [
            "etcd still runs with the settings it was started with",
            "hint: `keel spec apply` again, once `keel mesh etcd status` shows all voters healthy",
        ]
    return report(
        "keel.apply/1",
        changes_text(done.changed),
        changed=done.changed,
        waiting=render.waiting_rows(done.value.left.waiting),
        restart_due=done.value.restart_due,
        notes=(*notes, *old_port),
    )


@reads("keel diff && echo as wanted")
def diff(host: Host) -> Report:
    """Compares this node with its spec and changes nothing. Exit status 0: no difference; 1: it
    differs; 2: the spec is not valid."""
    applicable = apply_flow.differences(host)
    fixed = apply_flow.fixed_differences(host, spec_file.read_strict(host))
    rows = [{"name": d.name, "now": d.now, "wanted": d.wanted} for d in (*applicable, *fixed)]
    return report(
        "keel.diff/1",
        render.table(("NAME", "NOW", "WANTED"), rows) if rows else "",
        differences=rows,
        notes=(*_hints({d.name for d in applicable}), *_fixed(fixed)),
        exit=Exit.DIFFERS if rows else Exit.DONE,
    )


def _old_port(pending: Iterable[differences.Difference], spec: model.Spec) -> tuple[str, ...]:
    """Warn of endpoints that still name the old port. Any other port may be a NAT's."""
    old = next((change.now for change in pending if change.name == "wireguard.port"), None)
    stale = [str(entry) for entry in spec.network.wireguard.endpoints if str(entry.port) == old]
    if not stale:
        return ()
    return (
        f"network.wireguard.endpoints still has the old port: {', '.join(stale)}",
        "hint: unless a NAT forwards that port, change the entries as well, then `keel spec apply`"
        " again: invites and the other members go by them",
    )


def _hints(names: set[str]) -> Iterator[str]:
    if names - {differences.CERTIFICATES}:
        yield "hint: `keel spec apply` makes it so"
    if differences.CERTIFICATES in names:
        yield "hint: `keel mesh etcd tend` renews what is due, or says what is in the way"


def _fixed(fixed: Iterable[differences.Difference]) -> list[str]:
    return [f"{setting.name}: {FIXED[setting.name].format(now=setting.now)}" for setting in fixed]
