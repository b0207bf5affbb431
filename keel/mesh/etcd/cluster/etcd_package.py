"""Tracks which version of Debian's etcd-server is running, installed and available on this node.

etcd reports only its upstream version (3.5.16), and a security update changes only the package's
revision (3.5.16-4+deb13u1). So a pass records the package's versions in /run. The status and the
other members read that record, and run neither apt nor dpkg.

Invariants:
* The running version is the version that was installed when this start of etcd was first seen. So
  `refresh` must be called before a package is installed without a restart.
* A pass queries apt only after its indexes, its preferences or the installed packages have changed,
  or after the last query has failed. keel never downloads an index.
"""

from collections.abc import Callable, Iterable

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.cluster.version_policy import Versions
from keel.mesh.etcd.local.series import FIRST_PINNED
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import PACKAGE
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, UnitState
from keel.ports.machine import Machine
from keel.results.errors import DeadlinePassed, ProcFailed
from keel.results.outcome import StepResult, nothing
from keel.values.record_types import StateRecord
from keel.values.types import parse_version

SERVER = "etcd-server"


class PackageRecord(StateRecord, frozen=True, kw_only=True):
    versions: Versions
    invocation_id: str  # Identifies the start of etcd that `running` describes.
    apt_stamp: str  # Empty if apt failed, so that the next pass queries apt again.
    held_back: str | None = None  # See `find_held_back`. Other members are not told.


class PackageAnswer(Struct, frozen=True, kw_only=True):
    versions: Versions | None = None  # None before the first pass, or if etcd is not packaged.


def check_for_update(state: State, unit: Callable[[], UnitState]) -> StepResult:
    """Check for an update of etcd. A step of the tend; the status reports what it finds."""
    record = refresh(state.host, unit()) if state.cluster.stage is Stage.FORMED else None
    if record is None:
        return nothing(f"this node runs no cluster member from the package {SERVER}")
    if not record.apt_stamp:
        return nothing(f"cannot check for updates: `apt-cache policy {SERVER}` failed")
    installed, available = record.versions.installed, record.versions.available or record.held_back
    return nothing(f"{SERVER} {installed} is installed, and apt offers {available or 'no update'}")


def refresh(host: Host, unit: UnitState | None = None) -> PackageRecord | None:
    """Bring the record up to date. The caller holds the tend's lock."""
    before = _load(host)
    record = _observe(host, before, unit)
    if record is not None and record != before:
        store.save_optional(host, host.paths.etcd_package, record)
    return record


def current(host: Host) -> Versions | None:
    """Return the current versions without saving them. None if the package is not installed."""
    record = _observe(host, _load(host))
    return record.versions if record else None


def recorded(host: Host, unit: UnitState) -> PackageRecord | None:
    """Return what the last pass saw. None if etcd was restarted after that pass."""
    record = _load(host)
    return record if record and record.invocation_id == unit.invocation_id else None


def answer(request: Request) -> PackageAnswer:
    """Handle the message `package`: report the versions that the last pass saw."""
    record = _load(request.host)
    return PackageAnswer(versions=record.versions if record else None)


def ask(host: Host, node: Node, members: Iterable[Member]) -> dict[str, Versions]:
    """Return the versions by member name. A member that does not respond is left out."""
    answers = rpc.poll(host, node, members, Ask(), PACKAGE, PackageAnswer)
    return {member.display: reply.versions for member, reply in answers.items() if reply.versions}


def _load(host: Host) -> PackageRecord | None:
    return store.load_optional(host, PackageRecord, host.paths.etcd_package)


def _observe(
    host: Host, before: PackageRecord | None, unit: UnitState | None = None
) -> PackageRecord | None:
    # The order matters. apt installs a package before it restarts etcd, so a new start that is read
    # first is never paired with an old version.
    invocation_id = (unit or host.units.state(ETCD_UNIT)).invocation_id
    stamp = host.machine.apt_stamp()
    if before is not None and before.apt_stamp == stamp:
        installed, available = before.versions.installed, before.versions.available
        held_back = before.held_back
    elif installed := host.machine.installed_version(SERVER):
        try:
            available = _newer_candidate(host, installed)
            held_back = None if available else find_held_back(host.machine, installed)
        except (ProcFailed, DeadlinePassed):
            available = held_back = None
            stamp = ""
    else:
        return None
    running = installed
    # etcd has not restarted, so it still runs the version of that time.
    if before is not None and before.invocation_id == invocation_id:
        running = before.versions.running
    versions = Versions(running=running, installed=installed, available=available)
    return PackageRecord(
        versions=versions, invocation_id=invocation_id, apt_stamp=stamp, held_back=held_back
    )


def _newer_candidate(host: Host, installed: str) -> str | None:
    candidate = host.machine.candidate_version(SERVER)
    return candidate if host.machine.is_newer(candidate, than=installed) else None


def find_held_back(machine: Machine, installed: str) -> str | None:
    """Return the next version that apt offers, if keel's pin forbids every update.

    A newer series counts only if apt no longer offers the installed one, as in the next Debian. The
    pin also hides the updates within a series from 3.6 on. A source with an older release than the
    installed one does not count, because apt would never install its updates.
    """
    offered = {
        version: parse_version(version)[:2]
        for version in machine.offered_versions(SERVER)
        if parse_version(version) >= parse_version(installed)
    }
    nearest = min(offered.values(), default=())
    if nearest < FIRST_PINNED:
        return None
    newest = installed
    for version, series in offered.items():
        if series == nearest and machine.is_newer(version, than=newest):
            newest = version
    return None if newest == installed else newest
