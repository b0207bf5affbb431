"""`keel spec show|check|apply` and `keel diff`."""

import errno
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from keel.cli import remove, render
from keel.cli.command_types import NOTHING_TO_DO, Report, argument, changes, reads, report
from keel.mesh.etcd.local import data_transfer
from keel.mesh.monitoring.deciding import service_status
from keel.mesh.monitoring.observing import service_reports
from keel.mesh.node import hosts_file, pending_change, sandbox, spec_file, store
from keel.mesh.reconcile import apply as apply_flow, diff as differences, settings_table, spec_plan
from keel.mesh.reconcile.settings_table import Setting, Source
from keel.ports import Host
from keel.results.errors import DiskTrouble, Exit, KeelError, NotRoot, SpecError
from keel.results.outcome import Done
from keel.spec import model, parse
from keel.values.record_types import fields_of, replace

ETCD_FILES = ("etcd.unit", "etcd.files")
SOURCES = {
    Source.SPEC: "from this node's spec",
    Source.DEFAULT: "the default",
    Source.MEMBERS: "from other members",
    Source.DATA: "what the database needs",
    Source.UNIT: "from your drop-in for etcd.service",
}


def _read_spec(host: Host, path: Path | None, *, needed: bool = False) -> model.Spec:
    try:
        return spec_file.read_strict(host, path, needed=needed)
    except DiskTrouble as error:
        if error.error_number == errno.EACCES and not host.machine.is_root():
            raise NotRoot from error
        raise


@reads("keel spec show", needs_root=False)
def show(host: Host) -> Report:
    """Print this node's configuration, /etc/keel/spec.yaml, with all defaults filled in.

    On a member, root also sees the values with which etcd runs, where those values come from, and
    the edits that are not in force yet. These notes go to standard error. etcd may have another
    member's etcd.quota_mb, and the other members' etcd.election_ms if the file has none.
    """
    # With a path, the spec is not compared with the node's state, which only root can read.
    spec = _read_spec(host, None if host.machine.is_root() else host.paths.spec)
    settings: tuple[Setting, ...] = ()
    try:
        if host.machine.is_root() and host.machine.runs_systemd():
            settings = spec_plan.settings(host, spec)
        notes = list(map(_describe_setting, settings))
    except KeelError as error:
        notes = [f"cannot find the values that are in force: {error.summary()}"]
    return report(
        "keel.spec/1",
        parse.render_spec(spec),
        spec=parse.as_document(spec),
        settings=[{**fields_of(one), "obstacle": one.obstacle_text} for one in settings],
        notes=notes,
        verbatim=True,
    )


def _describe_setting(setting: Setting) -> str:
    name, wanted, source = setting.name, setting.wanted, SOURCES[setting.source]
    if setting.obstacle_text:
        return setting.obstacle_text
    if setting.in_force is None:
        return f"{name}: etcd starts with {wanted} ({source})"
    if not setting.is_outdated:
        return f"{name}: {wanted} is in force ({source})"
    return f"{name}: {setting.in_force} is in force. `keel spec apply` sets {wanted} ({source})"


@reads(
    "keel spec check spec-new.yaml",
    argument(
        "file",
        "FILE",
        "check this file instead, or standard input if FILE is -",
        nargs="?",
        type=Path,
    ),
    needs_root=False,
)
def check(host: Host, *, file: Path | None) -> Report:
    """Check /etc/keel/spec.yaml, or FILE, for errors.

    The command reports the first error, with the name of the setting and its line.

    The exit status is 2 if the file is not valid. Run as root on a member, the command also checks
    that the file suits this node. The exit status is 3 if `keel spec apply` would refuse a setting,
    such as a new name for the WireGuard interface.
    """
    path = Path("/dev/stdin") if file == Path("-") else file or host.paths.spec
    try:
        spec = _read_spec(host, path, needed=True)
        is_running = host.machine.is_root() and host.machine.runs_systemd()
        is_member = is_running and store.load(host) is not None
        if is_member:
            spec_file.refuse_emptied(host, spec)
    except SpecError as error:
        if file is None or error.problem == spec_file.NO_SUCH_FILE:
            raise
        remedy = (
            f"fix the file, then run `keel spec check {shlex.quote(str(file))}`. docs/spec.md"
            " lists every setting"
        )
        raise SpecError(error.where, error.problem, file=path, remedy=remedy) from error
    notes = list(sandbox.notes_on_spec(host)) if path == host.paths.spec else []
    if is_member:
        settings = spec_plan.settings(host, spec)
        apply_flow.refuse_unsuitable(host, spec, settings)
        notes += _obstacles(settings)
    return report("keel.check/1", f"{path} is valid.", valid=True, notes=notes)


@changes("keel spec apply --dry-run")
def apply(host: Host) -> Report:
    """Apply the configuration in /etc/keel/spec.yaml to this node.

    The command prints the changes that it made. It changes nothing on a node that already matches
    the file, or that is not in a mesh.

    A new WireGuard port, MTU, endpoint, IPv4 range or list of bridges is undone after two minutes
    unless most of the members that were reachable before are reachable again. If new etcd settings
    need a restart, etcd is restarted only when the other members agree.

    The exit status is 4 if you must confirm a network change yourself. Run `keel network confirm`
    and then this command again.
    """
    spec = spec_file.read_strict(host)
    old_port = _old_port(apply_flow.compare(host).differences, spec)
    spec_file.make_durable(host)
    done = apply_flow.apply(host)
    applied = report_applied(host, done)
    is_complete = not applied.notes and applied.exit is Exit.DONE and store.load(host) is not None
    taken = _name_settings(spec) if is_complete else ()
    return replace(applied, notes=(*applied.notes, *taken, *old_port, *_services(host, spec, done)))


def _services(host: Host, spec: model.Spec, done: Done[apply_flow.Applied]) -> Iterator[str]:
    if spec.services and any(one.action == differences.Action.SERVICES for one in done.value.steps):
        node = store.require(host)
        own = service_reports.await_listing(host, spec, node)
        yield from service_status.after_apply(spec, node.name, own)


def _name_settings(spec: model.Spec) -> tuple[str, ...]:
    """Most settings need no step, because keel reads them at each use. A value may be secret."""
    names = ", ".join(_changed_names(parse.as_document(spec), parse.as_document(model.Spec())))
    return (f"besides the defaults, these settings are in force: {names}",) if names else ()


def _changed_names(section: Mapping[str, Any], defaults: Mapping[str, Any]) -> Iterator[str]:
    for name, value in section.items():
        if isinstance(value, Mapping) and name != "services":
            yield from (f"{name}.{inner}" for inner in _changed_names(value, defaults[name]))
        elif value != defaults.get(name):
            yield name


def report_applied(host: Host, done: Done[apply_flow.Applied]) -> Report:
    if done.value.waiting is not None:
        return remove.report_pending(done.value.waiting)
    notes = [wait.text for wait in done.value.left.waiting]
    notes += _obstacles(done.value.settings)
    if problem := hosts_file.current_problem(host, lasting_seconds=0):
        notes += [
            f"cannot change the members' names in {host.paths.hosts}: {problem}",
            "hint: fix that problem, then run `keel spec apply` again",
        ]
    if done.value.restart_due:
        when = "`keel mesh etcd status` shows that all voters are healthy"
        if any(wait.waiting_for == data_transfer.END_OF_COPY for wait in done.value.left.waiting):
            when = "the copy has ended"
        notes += [
            "etcd is still running with its previous settings",
            f"hint: run `keel spec apply` again when {when}",
        ]
    return report(
        "keel.apply/1",
        _describe_changes(done.changed, is_complete=not notes),
        changed=[f"{step.action} {step.subject}: {step.why}" for step in done.value.steps],
        waiting=render.waiting_rows(done.value.left.waiting),
        restart_due=done.value.restart_due,
        notes=notes,
    )


def _describe_changes(steps: Sequence[str], *, is_complete: bool) -> str:
    if not steps:
        return NOTHING_TO_DO if is_complete else "Nothing was changed."
    heading = "Applied the spec." if is_complete else "Applied a part of the spec."
    return "\n".join((f"{heading} Completed steps:", *(f"  - {step}" for step in steps)))


@reads("keel diff && echo no differences")
def diff(host: Host) -> Report:
    """Show where this node differs from its configuration in /etc/keel/spec.yaml.

    The command changes nothing, and prints nothing if there is no difference. A setting that etcd
    loads only at its next start counts as a difference until then. So does a setting that cannot
    take effect, and a note says why.

    The exit status is 0 if there is no difference, 1 if there are differences, and 2 if the file is
    not valid.
    """
    found = apply_flow.compare(host)
    blocked = {one.name: one.difference for one in found.settings if one.obstacle}
    applicable = [d for d in found.differences if d.name not in blocked]
    listed = (*applicable, *(blocked[name] for name in sorted(blocked)))
    rows = [{"name": d.name, "now": d.now, "wanted": d.wanted} for d in listed]
    # Hide etcd's files if a listed setting explains why they differ.
    is_explained = any(row["name"] in settings_table.OF_ETCD for row in rows)
    shown = [row for row in rows if not (is_explained and row["name"] in ETCD_FILES)]
    return report(
        "keel.diff/1",
        render.table(("NAME", "NOW", "WANTED"), shown) if rows else "",
        differences=rows,
        notes=(*_hints({d.name for d in applicable}), *_obstacles(found.settings)),
        exit=Exit.DIFFERS if rows else Exit.DONE,
    )


def _old_port(pending: Iterable[differences.Difference], spec: model.Spec) -> tuple[str, ...]:
    """Warn of endpoints that still have the old port. Any other port may belong to a NAT."""
    old = next((change.now for change in pending if change.name == "wireguard.port"), None)
    endpoints = pending_change.all_endpoints(pending_change.settings_of(spec))
    stale = [entry for entry in endpoints if entry.rpartition(":")[2] == old]
    if not stale:
        return ()
    return (
        f"network.wireguard.endpoints still has the old port: {', '.join(stale)}",
        "hint: unless a NAT forwards that port, update these entries and run `keel spec apply`"
        " again. Invites and the other members use these endpoints",
    )


def _hints(names: set[str]) -> Iterator[str]:
    if names - {differences.CERTIFICATES}:
        yield "hint: run `keel spec apply` to apply the spec"
    if differences.CERTIFICATES in names:
        yield "hint: run `keel mesh etcd tend` to renew the certificates, or to see why that fails"


def _obstacles(settings: Iterable[Setting]) -> list[str]:
    return [setting.obstacle_text for setting in settings if setting.obstacle_text]
