"""The status as typed records, and their JSON form `keel.status/1`. Pure.

The records have the fields of the JSON document, in its order. The document may gain fields, but an
existing field never changes.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from ipaddress import IPv4Address, IPv6Address
from itertools import combinations
from typing import Literal

from msgspec import Struct, field, to_builtins

from keel.formats import codec
from keel.mesh.etcd.cluster.listing import Source
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcd.cluster.version_policy import Versions
from keel.mesh.etcd.rotation.phases import RotationSummary
from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdpki import certs
from keel.mesh.membership import ipv4_addresses, roster
from keel.mesh.monitoring.deciding import notes, service_status, site_status
from keel.mesh.monitoring.deciding.check_results import CheckState
from keel.mesh.monitoring.deciding.etcd_report import ROOT, ClusterPhase, EtcdReport, Role
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import (
    MemberReport,
    MeshReport,
    RecoverySummary,
    fault_tolerance,
)
from keel.mesh.monitoring.deciding.path_warnings import relay_name
from keel.mesh.monitoring.deciding.status_warnings import detect, explain
from keel.mesh.monitoring.deciding.verdict import (
    OverviewRow,
    Verdict,
    judge,
    overview,
)
from keel.mesh.monitoring.problems.problem import Origin, Problem
from keel.mesh.node.pending_change import PendingChange
from keel.mesh.reach.relay_addresses import is_relayed
from keel.mesh.reach.tolerance import LinkKind
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Capability, FormationId, MeshId, Mode

SCHEMA = "keel.status/1"
WARNING_FIELDS = ("code", "severity", "text", "remedy", "next", "caused_by")
NOTE_FIELDS = ("code", "text", "remedy", "next")
"""The document has only these fields of a problem."""


class MeshSummary(Struct, frozen=True, kw_only=True):
    id: MeshId
    prefix: str
    ipv4_range: str | None = None  # This node's range.
    digest: str  # The digest of the roster.


class NodeSummary(Struct, frozen=True, kw_only=True):
    name: str | None  # None if this node was removed.
    address: IPv6Address
    ipv4_address: IPv4Address | None = None
    mode: Mode
    capable: bool
    backend: str | None  # None, like `mtu`, if the interface does not exist.
    mtu: int | None
    tcp_bound: str


class MemberRow(Struct, frozen=True, kw_only=True):
    """Another member of the mesh. The two `rx_age` fields bound the age of its last packet."""

    name: str
    address: IPv6Address
    ipv4_address: IPv4Address | None = None  # None unless this node has one in the same range.
    state: Liveness
    endpoint: str | None  # None, too, while WireGuard sends through a relay.
    endpoint_source: Literal["static", "learned"]
    path: LinkKind  # Never UNKNOWN.
    relay: str | None
    rx_age_seconds: float | None
    rx_age_at_most_seconds: float | None
    handshake_age_seconds: float | None
    clock_offset_seconds: float | None
    capable: bool
    unreachable: bool  # The member is down or suspect for this node, but may be running.
    last_relay: str | None  # The relay of the last path, if that relay is silent or removed too.


class PathRow(Struct, frozen=True, kw_only=True):
    """The path between two members. One of them may be this node."""

    between: tuple[str, str]
    path: LinkKind
    relay: str | None


class PendingChangeSummary(Struct, frozen=True, kw_only=True):
    change: Literal["settings", "removal"]
    member: str | None
    opened: datetime
    undone_at: datetime
    confirmed_by: Literal["operator", "members"]
    why: str | None


class EtcdMemberRow(Struct, frozen=True, kw_only=True):
    name: str
    id: str | None
    role: Literal["voter", "learner"]
    healthy: bool
    answers: bool  # The node responded to the ping, whatever the state of its etcd.
    address: IPv6Address | None


class CertificateRow(Struct, frozen=True, kw_only=True):
    kind: str
    member: IPv6Address | None  # None for a root.
    serial: str
    not_after: datetime


class CrlSummary(Struct, frozen=True, kw_only=True):
    number: int
    next_update: datetime | None


class WaitRow(Struct, frozen=True, kw_only=True):
    what: str
    waiting_for: str = field(name="for")
    since: datetime | None
    why: str


class DataCopyRow(Struct, frozen=True, kw_only=True):
    member: str
    source: str | None = field(name="from")
    received_bytes: int
    total_bytes: int | None
    seconds_left: int | None
    text: str


class FailureRow(Struct, frozen=True, kw_only=True):
    code: str
    text: str
    since: datetime


class EtcdSummary(Struct, frozen=True, kw_only=True):
    """The counts and the quorum are None if no list of etcd's members is known."""

    phase: ClusterPhase
    cluster_id: str | None
    formation: FormationId | None
    source: Source
    leader: str | None  # The leader's member ID.
    voters: int | None
    learners: int | None
    quorum: int | None
    fault_tolerance: int | None
    fault_tolerance_limited_by: tuple[str, ...] | None  # See `Tolerance.limited_by`.
    signer: str | None = field(name="holder")
    removed_signer: str | None = field(name="holder_removed")
    members: tuple[EtcdMemberRow, ...]
    certificates: tuple[CertificateRow, ...]
    package: Versions | None
    crl: CrlSummary
    data_copies: tuple[DataCopyRow, ...] = ()
    waiting: tuple[WaitRow, ...]
    failures: tuple[FailureRow, ...]


class CheckRow(Struct, frozen=True, kw_only=True):
    name: str
    state: CheckState
    text: str


class Status(Struct, frozen=True, kw_only=True):
    """The result of `keel mesh status`."""

    schema: str = SCHEMA
    verdict: Verdict
    overview: tuple[OverviewRow, ...]
    mesh: MeshSummary
    node: NodeSummary = field(name="self")
    members: tuple[MemberRow, ...]
    paths: tuple[PathRow, ...]
    sites: tuple[site_status.SiteRow, ...] = ()
    pending_change: PendingChangeSummary | None = field(name="window")
    etcd: EtcdSummary
    rotation: RotationSummary | None
    recovery: RecoverySummary
    checks: tuple[CheckRow, ...] = ()
    services: tuple[service_status.ServiceRow, ...] = ()
    warnings: tuple[Problem, ...]
    problems_elsewhere: tuple[Problem, ...]
    advice: tuple[Problem, ...]


class ClusterStatus(Struct, frozen=True, kw_only=True):
    """The result of `keel mesh etcd status`."""

    schema: str = SCHEMA
    etcd: EtcdSummary
    rotation: RotationSummary | None = None
    warnings: tuple[Problem, ...]


def to_json(status: Status | ClusterStatus) -> object:
    """Convert a status to plain JSON values.

    `codec.to_json` alone would omit the fields that are None. This document has them as null.
    """
    status = replace(status, warnings=_fields(status.warnings, WARNING_FIELDS))
    if rotation := status.rotation:
        status = replace(status, rotation=replace(rotation, waits_for=rotation.members))
    if isinstance(status, Status):
        elsewhere = _fields(status.problems_elsewhere, NOTE_FIELDS)
        advice = _fields(status.advice, NOTE_FIELDS)
        status = replace(status, problems_elsewhere=elsewhere, advice=advice)
    values = to_builtins(status, builtin_types=(datetime,), enc_hook=codec.to_json)
    return codec.to_json(values)


def _fields(problems: Iterable[Problem], names: Sequence[str]) -> list[dict[str, object]]:
    return [{name: getattr(problem, name) for name in names} for problem in problems]


def summarize(
    spec: Spec, mesh: MeshReport, etcd: EtcdReport, capability: Capability, now: datetime
) -> Status:
    node = mesh.node
    warnings = detect(spec, mesh, etcd, now)
    problems = explain((*warnings, *notes.detect(mesh, etcd, warnings)), mesh, etcd, now)
    shown = [problem for problem in problems if problem.implied_by is None]
    shown_warnings = tuple(one for one in shown if one.origin is Origin.WARNING)
    shown_notes = [one for one in shown if one.origin is Origin.NOTE]
    rows = overview(mesh, etcd)
    unreachable = {row.name for row in rows if row.unreachable}
    ipv4_range = node.me.ipv4_range if node.me else None
    ipv4 = ipv4_addresses.announced(node.mesh, node.view, node.key)
    return Status(
        verdict=judge(mesh, etcd, rows, shown_warnings),
        overview=rows,
        mesh=MeshSummary(
            id=node.mesh,
            prefix=node.prefix.compressed,
            ipv4_range=str(ipv4_range) if ipv4_range else None,
            digest=roster.digest(node.roster),
        ),
        node=NodeSummary(
            name=node.me.display if node.me else None,
            address=node.address,
            ipv4_address=ipv4.get(node.key),
            mode=spec.installation.mode,
            capable=capability is Capability.ETCD,
            backend=mesh.device.backend if mesh.device else None,
            mtu=mesh.device.mtu if mesh.device else None,
            tcp_bound=mesh.tcp_bound,
        ),
        members=tuple(
            _member(mesh, report, ipv4.get(report.member.key), unreachable, now)
            for report in mesh.members
        ),
        paths=tuple(_paths(mesh)),
        sites=site_status.rows(mesh),
        pending_change=_pending_change(mesh.pending_change) if mesh.pending_change else None,
        etcd=_etcd(mesh, etcd),
        rotation=etcd.rotation,
        recovery=mesh.recovery,
        checks=tuple(CheckRow(name=c.name, state=c.state, text=c.text) for c in mesh.checks),
        services=tuple(service_status.rows(mesh)),
        warnings=shown_warnings,
        problems_elsewhere=tuple(one for one in shown_notes if not one.is_advice),
        advice=tuple(one for one in shown_notes if one.is_advice),
    )


def _member(
    mesh: MeshReport,
    report: MemberReport,
    ipv4: IPv4Address | None,
    unreachable: Collection[str],
    now: datetime,
) -> MemberRow:
    handshake = report.peer.latest_handshake if report.peer else None
    endpoint = report.peer.endpoint if report.peer else None
    relay = relay_name(mesh, report.member)
    lost = report.lost_path
    # For a relayed member, WireGuard has a relay address, or a direct endpoint that is being tried.
    if relay or is_relayed(endpoint):
        endpoint = None
    return MemberRow(
        name=report.member.display,
        address=report.member.address,
        ipv4_address=ipv4,
        state=report.state,
        endpoint=None if endpoint is None else str(endpoint),
        endpoint_source="static" if endpoint in report.member.endpoints else "learned",
        path=mesh.link_to(report.member).kind,
        relay=relay,
        rx_age_seconds=_seconds(report.silent_seconds),
        rx_age_at_most_seconds=_seconds(report.silent_at_most),
        handshake_age_seconds=_seconds(None if handshake is None else now - handshake),
        clock_offset_seconds=_seconds(report.clock_offset, 3),
        capable=report.member.capable,
        unreachable=report.member.display in unreachable,
        last_relay=mesh.node.name_of(lost.needs[0]) if lost and lost.relayed else None,
    )


def _paths(mesh: MeshReport) -> Iterator[PathRow]:
    node = mesh.node
    members = [(report.member.display, report.member.key) for report in mesh.members]
    if node.me:
        members.append((node.me.display, node.key))
    for (name, key), (other_name, other_key) in combinations(sorted(members), 2):
        link = mesh.topology.link(key, other_key)
        relay = node.name_of(link.relay) if link.relay else None
        yield PathRow(between=(name, other_name), path=link.kind, relay=relay)


def _seconds(duration: timedelta | float | None, digits: int = 1) -> float | None:
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    return None if duration is None else round(duration, digits)


def _pending_change(change: PendingChange) -> PendingChangeSummary:
    return PendingChangeSummary(
        change="settings" if change.removing is None else "removal",
        member=None if change.removing is None else change.removing.name,
        opened=change.opened,
        undone_at=change.ends,
        confirmed_by="operator" if change.why else "members",
        why=change.why or None,
    )


def _etcd(mesh: MeshReport, etcd: EtcdReport) -> EtcdSummary:
    listed = etcd.members
    tolerance = fault_tolerance(mesh, etcd)
    limited_by = None
    if tolerance.limited_by is not None:
        limited_by = tuple(sorted(map(mesh.node.name_of, tolerance.limited_by)))
    return EtcdSummary(
        phase=etcd.phase,
        cluster_id=None if etcd.cluster_id is None else id_text(etcd.cluster_id),
        formation=etcd.formation,
        source=etcd.known.source,
        leader=id_text(etcd.known.leader) if etcd.known.leader else None,
        voters=etcd.voters if listed else None,
        learners=len(listed) - etcd.voters if listed else None,
        quorum=etcd.quorum if listed else None,
        fault_tolerance=tolerance.failures if listed else None,
        fault_tolerance_limited_by=limited_by,
        signer=etcd.signer,
        removed_signer=etcd.lost_signer,
        members=tuple(_etcd_member(member, etcd) for member in listed),
        certificates=tuple(
            CertificateRow(
                kind=kind,
                member=None if kind == ROOT else mesh.node.address,
                serial=certs.serial_of(certificate),
                not_after=certificate.not_valid_after_utc,
            )
            for kind, certificate in etcd.certificates
        ),
        package=etcd.package,
        crl=CrlSummary(number=etcd.crl_number, next_update=etcd.crl_next_update),
        data_copies=tuple(_data_copies(mesh, etcd)),
        waiting=tuple(
            WaitRow(what=wait.what, waiting_for=wait.waiting_for, since=wait.since, why=wait.why)
            for wait in etcd.waiting
        ),
        failures=tuple(
            FailureRow(code=failure.code, text=failure.text, since=failure.since)
            for failure in etcd.failures
        ),
    )


def _data_copies(mesh: MeshReport, etcd: EtcdReport) -> Iterator[DataCopyRow]:
    node = mesh.node
    for key in sorted(etcd.data_copies, key=node.name_of):
        name, copy = node.name_of(key), etcd.data_copies[key]
        yield DataCopyRow(
            member=name,
            source=copy.source_name(node.view),
            received_bytes=copy.received_bytes,
            total_bytes=copy.total_bytes,
            seconds_left=copy.seconds_left,
            text=f"etcd on {name} is {copy.describe(node.view)}",
        )


def _etcd_member(member: ClusterMember, etcd: EtcdReport) -> EtcdMemberRow:
    role = etcd.role_of(member)
    return EtcdMemberRow(
        name=member.name,
        id=id_text(member.id) if member.id else None,
        role="learner" if member.learner else "voter",
        healthy=role in (Role.VOTER, Role.LEARNER) and member.id not in etcd.corrupt_ids,
        answers=role is not None,
        address=None if member.address.is_unspecified else member.address,
    )
