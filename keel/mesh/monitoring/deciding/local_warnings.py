"""Decides the warnings for which this node needs no answer from another member. Pure.

Invariants:
* Every state of a check but ok has the same warning code. Otherwise a check that alternates between
  two states would resolve its own alert, or never raise one.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta

from keel.formats import codec
from keel.mesh.membership import announced
from keel.mesh.membership.members import join_names
from keel.mesh.membership.records import SelfRecord
from keel.mesh.monitoring.deciding import ipv4_warnings
from keel.mesh.monitoring.deciding.check_results import CheckResult, CheckState, failing
from keel.mesh.monitoring.deciding.disk_warnings import OWN_DISK
from keel.mesh.monitoring.deciding.local_report import LocalReport, PrivateDirectory
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.node import pending_change as pendingchange
from keel.mesh.node.snapshot import DUTY_REMEMBERED, Node, was_removed_after
from keel.spec.model import Spec
from keel.values.record_types import replace

RECOVERY_GRACE = timedelta(minutes=10)
"""After a change, the etcd timers need up to five minutes each to publish and to fetch a file."""
Duty = Callable[[announced.Facts], bool]
DUTIES: Mapping[Code, Duty] = {
    Code.COPIES_ENDED: lambda facts: facts.copies_snapshots,
    Code.ALERTS_ENDED: lambda facts: facts.sends_alerts,
}


def warnings(spec: Spec, mesh: MeshReport) -> Iterator[Problem]:
    local = mesh.local
    yield from exposed_directories(local.directories)
    yield from _files(local, mesh.node.name)
    if spec.unread:
        yield warn(Code.SPEC_INVALID, detail=spec.unread)
    yield from _unfinished_commands(mesh)
    yield from ipv4_warnings.warnings(spec, mesh)
    if local.heartbeat_error:
        yield warn(Code.HEARTBEAT_FAILED, detail=local.heartbeat_error)
    yield from failed_checks(mesh.checks)
    yield from _unloaded_tables(local)
    yield from _recovery_warnings(mesh.node, local)


def exposed_directories(directories: Iterable[PrivateDirectory]) -> Iterator[Problem]:
    """Warn about directories with keys or data that other users can access.

    keel corrects only what would keep etcd from starting. The keys may already have been copied,
    and the operator must decide what to do about that.
    """
    for directory in directories:
        path, proper_owner = directory.path, directory.proper_owner
        if directory.owner != proper_owner:
            why = f"it is owned by {directory.owner} instead of {proper_owner}"
        elif directory.mode & 0o077:
            why = f"its mode {directory.mode:04o} gives other users access"
        else:
            continue
        remedy = (
            f"run `chown {proper_owner}: {path} && chmod 700 {path}`. Anyone who could read the"
            " directory may have copied its files"
        )
        yield warn(Code.FILE_EXPOSED, subject=str(path), detail=why, remedy=remedy)


def _files(local: LocalReport, name: str) -> Iterator[Problem]:
    if disk := local.unusable_disk:
        subject = str(disk.directory)
        yield warn(Code.DISK_UNUSABLE, subject=subject, detail=disk.why, remedy=disk.remedy)
    if local.full_directory:
        yield warn(Code.DISK_SPACE, subject=str(local.full_directory))
    if local.low_directory:
        yield warn(Code.DISK_LOW, subject=name, detail=str(local.low_directory), reason=OWN_DISK)
    if local.has_unproven_clone:
        yield warn(Code.CLONE, subject=name)
    for path, outcome in local.damaged_files:
        yield warn(Code.STATE_DAMAGED, subject=path, detail=outcome)
    if local.failed_sync:
        text, remedy = local.failed_sync
        yield warn(Code.SYNC_FAILED, detail=text, remedy=remedy)
    if local.hosts_error:
        yield warn(Code.HOSTS_OUTDATED, detail=local.hosts_error)
    if local.has_saved_relay_table:
        yield warn(Code.FIREWALL_SAVED)


def _unfinished_commands(mesh: MeshReport) -> Iterator[Problem]:
    node, local = mesh.node, mesh.local
    if local.is_joining:
        inviter = node.view.by_key(local.inviter) if local.inviter else None
        yield warn(Code.JOIN_UNCONFIRMED, subject=inviter.display if inviter else "the inviter")
    if node.uses_next_key:
        yield warn(Code.KEY_ROTATION_OPEN, detail="the new key is in use, but the old key is kept")
    elif node.key_rotation is not None:
        yield warn(Code.KEY_ROTATION_OPEN, detail="the old key is still in use")
    if restore := local.unfinished_restore:
        record, remedy = str(restore.record), restore.remedy
        yield warn(Code.RESTORE_UNFINISHED, subject=record, detail=restore.text, remedy=remedy)
    if mesh.pending_change is not None:
        yield warn(Code.WINDOW_OPEN, detail=_describe_pending(mesh.pending_change))


def _describe_pending(change: pendingchange.PendingChange) -> str:
    deadline = codec.time_text(change.ends)
    text = f"{pendingchange.describe(change)} will be undone at {deadline}"
    if change.why:
        return f"{text}. Only you can confirm the change, because {change.why}"
    return f"{text}, unless most members respond or you confirm the change"


def failed_checks(results: Iterable[CheckResult]) -> Iterator[Problem]:
    for result in failing(results):
        detail = f"{result.state}: {result.text}"
        # All states have one code, so that a check that alternates between them keeps its alert.
        warning = warn(Code.CHECK_FAILED, subject=result.name, detail=detail)
        is_critical = result.state is CheckState.CRITICAL
        yield replace(warning, severity=Severity.CRITICAL if is_critical else Severity.WARNING)


def _unloaded_tables(local: LocalReport) -> Iterator[Problem]:
    loaded = local.firewall_tables
    wanted = ("inet keel", "netdev keel") if local.can_relay else ("inet keel",)
    if missing := [table for table in wanted if loaded is not None and table not in loaded]:
        yield warn(Code.FIREWALL_UNLOADED, detail=" and ".join(f"the table {t}" for t in missing))


def _recovery_warnings(node: Node, local: LocalReport) -> Iterator[Problem]:
    if node.is_removed:
        return
    if lacking := local.no_key_outside:
        yield warn(Code.SIGNER_UNEXPORTED, detail=lacking.why, remedy=lacking.remedy)
    gap, now = local.recovery_gap, local.time
    if gap and (gap.is_root_uncopied or now - gap.last_change > RECOVERY_GRACE):
        yield warn(Code.RECOVERY_OUTDATED, detail=gap.why, remedy=gap.remedy)
    for code, duty in DUTIES.items():
        if former := _ended_with(node, duty, now):
            yield warn(code, detail=join_names(former))


def _ended_with(node: Node, has_duty: Duty, now: datetime) -> list[str]:
    """Return the recently removed members that had this duty, unless a member still has it."""
    if any(has_duty(member.facts) for member in node.view.members):
        return []
    return [
        node.name_of(record.ed25519)
        for record in node.roster.bodies(SelfRecord)
        if has_duty(announced.parse(record.versions))
        and was_removed_after(node, record.ed25519, now - DUTY_REMEMBERED)
    ]
