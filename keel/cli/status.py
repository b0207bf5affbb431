"""`keel mesh status` and `keel mesh etcd status`, and the text that they print."""

from collections.abc import Iterable
from itertools import groupby

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, flag, reads
from keel.errors import Exit
from keel.mesh.etcd.cluster.member_list import Source
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import status as status_flow
from keel.mesh.monitoring.etcd_status import ClusterPhase
from keel.mesh.monitoring.status_document import (
    ClusterStatus,
    EtcdMemberRow,
    EtcdSummary,
    MemberRow,
    Status,
    WarningRow,
    summarize,
    to_json,
)
from keel.mesh.node import self_record, spec_file
from keel.ports import Host


@reads("keel mesh status --check", flag("--check", "exit status 1 when there is any warning"))
def status(host: Host, *, check: bool) -> Report:
    """Asks every member for a signed answer and looks at the packets received: up, suspect or down
    is what is seen, never what is configured. Ends with every warning and what to type."""
    found = collect_status(host)
    exit = Exit.DIFFERS if check and found.warnings else Exit.DONE
    return Report(text=status_text(found), document=to_json(found), exit=exit)


@reads("keel mesh etcd status --json")
def etcd_status(host: Host) -> Report:
    """Phase, members with role and health, leader, quorum and fault tolerance, certificates with
    their ends, what waits and why, what failed."""
    found = collect_status(host)
    parts = [_etcd_text(found.etcd)]
    rows = [
        (certificate.kind, codec.format_time(certificate.not_after), certificate.serial)
        for certificate in found.etcd.certificates
    ]
    if rows:
        parts.append(render.table(("CERTIFICATE", "ENDS", "SERIAL"), rows))
    cluster = ClusterStatus(etcd=found.etcd, warnings=found.warnings)
    return Report(text="\n\n".join(parts), document=to_json(cluster))


def collect_status(host: Host) -> Status:
    spec = spec_file.load(host)
    mesh, etcd = status_flow.collect_all(State(host, spec=spec))
    capability = self_record.own_capability(host, spec)
    return summarize(spec, mesh, etcd, capability, host.clock.now())


def collect_document(host: Host) -> object:
    return to_json(collect_status(host))


_SOURCES = {
    Source.STALE: "there is no leader: this is this node's own copy of the member list",
    Source.RECORD: "etcd does not list its members: this is the signer's newest record",
}
"""Where the list of members comes from when etcd has no current one."""

_NO_CLUSTER = (
    "no cluster yet: the third capable member's join starts it (`keel mesh invite`);\n"
    "where three are members already, `keel mesh etcd form` does"
)


def status_text(found: Status) -> str:
    mesh = found.mesh
    node = found.node
    bound = "" if node.tcp_bound == "off" else f", TCP {node.tcp_bound}"
    parts = [
        f"mesh {mesh.id} ({mesh.prefix}), roster {mesh.digest[:12]}\n"
        f"this node is {node.name} at {node.address}, {node.mode}, WireGuard"
        f" {node.backend or '<missing>'}, MTU {node.mtu or '<unknown>'}{bound}",
        members_text(found.members),
    ]
    if found.etcd.phase is not ClusterPhase.NONE:
        parts.append(_etcd_text(found.etcd))
    if found.warnings:
        parts.append(_warnings_text(found.warnings))
    return "\n\n".join(parts)


def members_text(members: Iterable[MemberRow]) -> str:
    rows = [
        (
            member.name,
            member.state,
            member.address,
            f"{member.endpoint} ({member.endpoint_source})" if member.endpoint else "",
            _last_packet(member),
            _seconds(member.clock_offset_seconds),
        )
        for member in members
    ]
    if not rows:
        return "no other members; `keel mesh invite` lets the next node in"
    return render.table(("NAME", "STATE", "ADDRESS", "ENDPOINT", "HEARD", "CLOCK"), rows)


def _etcd_text(etcd: EtcdSummary) -> str:
    removed = etcd.removed_signer
    lines = [
        f"etcd: {etcd.phase}, signer {etcd.signer or '<none>'}"
        + (f": {removed} was removed" if removed else "")
    ]
    if etcd.phase is ClusterPhase.READY and not (etcd.waiting or removed):
        lines.append(_NO_CLUSTER)
    if etcd.voters:
        names = {member.id: member.name for member in etcd.members}
        leader = names.get(etcd.leader, etcd.leader) if etcd.leader else "<none>"
        if etcd.source is not Source.ETCD:
            lines.append(f"{_SOURCES[etcd.source]}; silent means no answer just now")
        lines.append(
            f"cluster {etcd.cluster_id}: {etcd.voters}"
            f" voter{'s' if etcd.voters > 1 else ''}, quorum {etcd.quorum},"
            f" fault tolerance {etcd.fault_tolerance}, leader {leader}"
        )
        rows = [
            (member.name, member.id, member.role, _health(member), member.address)
            for member in etcd.members
        ]
        lines.append(render.table(("NAME", "ID", "ROLE", "HEALTH", "ADDRESS"), rows))
    lines += [f"{w.what} waits for {w.waiting_for}: {w.why}" for w in etcd.waiting]
    lines += [
        f"failed since {codec.format_time(f.since)}: {f.text} ({f.code})" for f in etcd.failures
    ]
    return "\n".join(lines)


def _health(member: EtcdMemberRow) -> str:
    if member.healthy:
        return "healthy"
    return "not serving" if member.answers else "silent"


def _warnings_text(warnings: Iterable[WarningRow]) -> str:
    """Consecutive warnings with the same remedy share one hint."""
    lines = []
    for remedy, alike in groupby(warnings, key=lambda warning: warning.remedy):
        lines += [f"{w.severity}: {w.text} ({w.code})" for w in alike]
        lines.append(f"  hint: {remedy}")
    return "\n".join(lines)


def _last_packet(member: MemberRow) -> str:
    """The age of the last packet received: a number if it is known, else a range."""
    ago = _seconds(member.rx_age_seconds)
    at_most = _seconds(member.rx_age_at_most_seconds)
    if not ago or ago == at_most:
        return ago
    return f"{ago.removesuffix('s')}-{at_most}" if at_most else f">{ago}"


def _seconds(value: float | None) -> str:
    return "" if value is None else f"{value:.0f}s"
