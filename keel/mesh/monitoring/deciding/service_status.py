"""The services' rows of the status, with their warnings and their advice. Pure.

Invariants:
* A service has one warning code, however many of its instances are healthy. Otherwise a service
  that alternates between few and none would resolve its own alert.
* Without a running registrar, this node claims nothing about any instance.
"""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from keel.mesh.membership import announced
from keel.mesh.membership.members import join_names, list_names
from keel.mesh.membership.records import SelfRecord
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport, Role
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import note, warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.node.snapshot import DUTY_REMEMBERED, was_removed_after
from keel.mesh.services import instances
from keel.mesh.services.instances import Instance
from keel.mesh.services.reports import PASSING, Health, Listing
from keel.places.unit_names import REGISTRAR_UNIT
from keel.ports import CHANNEL_PORT
from keel.spec.model import Spec
from keel.values.record_types import replace

MEMBERS_SILENT = "members-silent"  # The reason of a warning: only silent members lack the service.
_SEE_LOG = "read the program's log with `journalctl -u {unit}` on {member}"
_FAULTS = {
    Health.INACTIVE: ("its unit is not active", "run `systemctl status {unit}` on {member}"),
    Health.STARTING: ("its first check has not ended", "run `keel mesh status` again"),
    Health.STOPPING: ("its unit is stopping", "run `keel mesh status` again"),
    Health.REFUSED: (
        "port {port} is closed at the member's address",
        "run `ss -ltn` on {member}. The program must listen on [::]:{port}, or on 0.0.0.0:{port}"
        " with network.ipv4_range",
    ),
    Health.TIMEOUT: ("its check times out", _SEE_LOG),
    Health.CHECK_FAILED: ("its check gets no HTTP status from 200 to 399", _SEE_LOG),
    Health.IPV4_ONLY: (
        "it serves only IPv4, which this node does not share",
        "run `keel spec copy {member}`, which sets network.ipv4_range on this node",
    ),
    Health.SILENT: (
        "no report arrives",
        f"run `keel mesh status` on {{member}}. Both firewalls must admit UDP port {CHANNEL_PORT}"
        " on the mesh's interface",
    ),
}
"""What is wrong with an instance, and the next step."""


class InstanceRow(Struct, frozen=True, kw_only=True):
    member: str
    port: int
    healthy: bool
    state: Health


class ServiceRow(Struct, frozen=True, kw_only=True):
    name: str
    healthy: int | None  # None while this node's registrar is not running
    declared: int
    instances: tuple[InstanceRow, ...]


def _services(mesh: MeshReport) -> dict[str, list[Instance]]:
    return instances.by_service(mesh.node, mesh.services.listings if mesh.services else {})


def rows(mesh: MeshReport) -> Iterator[ServiceRow]:
    for name, found in _services(mesh).items():
        listed = (
            InstanceRow(
                member=one.member.display, port=one.port, healthy=one.is_healthy, state=one.health
            )
            for one in sorted(found, key=lambda one: one.member.display)
        )
        healthy = sum(one.is_healthy for one in found) if mesh.services else None
        yield ServiceRow(name=name, healthy=healthy, declared=len(found), instances=tuple(listed))


def warnings(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Problem]:
    services, seen = _services(mesh), mesh.services
    if not services:
        return
    if seen is None:
        remedy = (
            f"run `systemctl unmask {REGISTRAR_UNIT}; systemctl restart {REGISTRAR_UNIT}`. If it"
            f" does not stay up, `journalctl -u {REGISTRAR_UNIT}` shows why"
        )
        detail = f"{REGISTRAR_UNIT} is not running"
        yield warn(Code.REGISTRAR_FAILS, subject="names", detail=detail, remedy=remedy)
        return
    if seen.names_problem:
        yield warn(Code.REGISTRAR_FAILS, subject="names", detail=seen.names_problem)
    if seen.registry_problem and (etcd.known.leader or Role.VOTER in mesh.etcd_roles.values()):
        remedy = "run `keel mesh etcd tend`, and follow its hints. keel retries every five seconds"
        detail = seen.registry_problem
        yield warn(Code.REGISTRAR_FAILS, subject="keys in etcd", detail=detail, remedy=remedy)
    for name, found in services.items():
        if not all(one.is_healthy for one in found):
            yield _unhealthy(mesh, name, found)
        if len({one.port for one in found}) > 1:
            ports = (f"{one.port} on {one.member.display}" for one in found)
            yield warn(Code.SERVICE_PORTS_DIFFER, subject=name, detail=", ".join(sorted(ports)))


def _unhealthy(mesh: MeshReport, name: str, found: Sequence[Instance]) -> Problem:
    silent = {report.member.key for report in mesh.members if report.state is not Liveness.UP}
    failing = [one for one in found if not one.is_healthy]
    failing.sort(key=lambda one: (one.member.key in silent, one.member.display))
    members: dict[str, list[str]] = {}
    for one in failing:
        fault = _FAULTS[one.health][0].format(port=one.port)
        members.setdefault(fault, []).append(one.member.display)
    faults = "; ".join(f"on {join_names(names)}, {fault}" for fault, names in members.items())
    first, healthy = failing[0], len(found) - len(failing)
    unit = mesh.service_units.get(first.member.key, {}).get(first.service, "UNIT")
    problem = warn(
        Code.SERVICE_UNHEALTHY,
        subject=name,
        detail=f"{healthy} of {len(found)} instances healthy: {faults}",
        remedy=_FAULTS[first.health][1].format(
            unit=unit, member=first.member.display, port=first.port
        ),
        reason=MEMBERS_SILENT if first.member.key in silent else "",
    )
    return replace(problem, severity=Severity.WARNING if healthy else Severity.CRITICAL)


def after_apply(spec: Spec, member: str, own: Listing) -> Iterator[str]:
    """Describe this node's instances that are not healthy."""
    for name, service in spec.services.items():
        health = own.get(name, Health.STARTING)
        if health not in PASSING:
            values = {"unit": service.unit, "member": member, "port": service.port}
            fault, remedy = (text.format_map(values) for text in _FAULTS[health])
            yield f"{name} is not healthy on this node yet: {fault}"
            yield f"hint: {remedy}"


def advice(mesh: MeshReport) -> Iterator[Problem]:
    node, services = mesh.node, _services(mesh)
    earlier = [one for one in node.view.members if one.self_record and not one.facts.has_registrar]
    if services and earlier:
        yield note(Code.MEMBER_WITHOUT_NAMES, subject=list_names(earlier))
    since = mesh.local.time - DUTY_REMEMBERED
    orphans = {
        declared.name
        for record in node.roster.bodies(SelfRecord)
        for declared in announced.parse(record.versions).services
        if declared.name not in services and was_removed_after(node, record.ed25519, since)
    }
    if orphans:
        yield note(Code.SERVICE_ENDED, subject=node.name, detail=join_names(orphans))
