"""`keel mesh status` and `keel mesh etcd status`, and the text that they print."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, flag, reads
from keel.errors import Exit
from keel.mesh.etcd.cluster.member_list import Source
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationSummary
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring import status as status_flow
from keel.mesh.monitoring.etcd_status import ClusterPhase
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.recovery_status import RecoverySummary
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
from keel.mesh.monitoring.verdict import verdict_text
from keel.mesh.node import self_record, spec_file
from keel.mesh.reach.tolerance import LinkKind
from keel.ports import Host


@reads("keel mesh status --check", flag("--check", "exit with status 1 if there is any warning"))
def status(host: Host, *, check: bool) -> Report:
    """Show the members of the mesh, the etcd cluster, and all current warnings.

    keel contacts every other member. A member is "up" if it responds. A member that does not
    respond is "suspect" at first, and "down" when no packet has arrived from it for 45 seconds.
    ENDPOINT is the member's address and port, or "through NAME" if the member NAME relays the
    packets. HEARD is the age of the member's last packet. CLOCK is how far the member's clock is
    ahead of this node's clock. Paths between other members are listed unless they are direct.

    Each warning has a hint that says what to do, and a code in parentheses. The manual explains
    every code in /usr/share/doc/keel/docs/trouble.md.
    """
    found = collect_status(host)
    exit = Exit.DIFFERS if check and found.warnings else Exit.DONE
    return Report(text=status_text(found), document=to_json(found), exit=exit)


@reads("keel mesh etcd status --json")
def etcd_status(host: Host) -> Report:
    """Show the state of the etcd cluster and of this node's certificates.

    The output has the role and health of each etcd member, the leader, and the fault tolerance,
    which is the number of members that can still fail before writes stop. That number counts the
    paths between the voters, and the members that relay for them. The output also shows when each
    certificate expires, and any work that is waiting or has failed.

    A member is "silent" if its node does not respond. It is "not serving" if the node responds, but
    its etcd is stopped, has no leader or has corrupt data.

    This command also works while etcd is down. For warnings and hints, run `keel mesh status`.
    """
    found = collect_status(host)
    parts = [_etcd_text(found.etcd)]
    if found.rotation is not None:
        parts.append(_rotation_text(found.rotation, found.etcd.signer))
    rows = [
        (certificate.kind, codec.format_time(certificate.not_after), certificate.serial)
        for certificate in found.etcd.certificates
    ]
    if rows:
        parts.append(render.table(("CERTIFICATE", "EXPIRES", "SERIAL"), rows))
    cluster = ClusterStatus(etcd=found.etcd, rotation=found.rotation, warnings=found.warnings)
    return Report(text="\n\n".join(parts), document=to_json(cluster))


def collect_status(host: Host) -> Status:
    spec = spec_file.load(host)
    mesh, etcd = status_flow.collect_all(State(host, spec=spec))
    capability = self_record.own_capability(host, spec)
    return summarize(spec, mesh, etcd, capability, host.clock.now())


_SOURCES = {
    Source.STALE: "This node sees no leader. The list below is its own copy, and may be outdated.",
    Source.RECORD: (
        "etcd did not return its member list. The list below is the last one from the signer,\n"
        "and shows any learner as a voter."
    ),
}
"""Where the list of members comes from, if etcd cannot return the current list."""

_NO_CLUSTER = (
    "There is no etcd cluster yet. It needs three members that can run etcd.\n"
    "Run `keel mesh invite` to add members; the third one starts the cluster when it joins.\n"
    "If the mesh already has three such members, run `keel mesh etcd form`."
)


def status_text(found: Status) -> str:
    mesh = found.mesh
    node = found.node
    bound = "" if node.tcp_bound == "off" else f", TCP {node.tcp_bound}"
    parts = [
        verdict_text(found.verdict),
        f"mesh {mesh.id} ({mesh.prefix}), roster {mesh.digest[:12]}\n"
        f"this node is {node.name or '<removed>'} at {node.address}, {node.mode}, WireGuard"
        f" {node.backend or '<missing>'}, MTU {node.mtu or '<unknown>'}{bound}",
        members_text(found.members) if found.members else _no_members_text(found.warnings),
    ]
    if paths := "\n".join(_path_lines(found)):
        parts.append(paths)
    if found.etcd.phase is not ClusterPhase.NONE:
        parts.append(_etcd_text(found.etcd))
    if found.rotation is not None:
        parts.append(_rotation_text(found.rotation, found.etcd.signer))
    if node.name is not None:
        parts.append(_recovery_text(found.recovery))
    if found.warnings:
        parts.append(_warnings_text(found.warnings))
    return "\n\n".join(parts)


def _rotation_text(rotation: RotationSummary, signer: str | None) -> str:
    text = f"root rotation: {rotation.phase} since {codec.time_text(rotation.since)}"
    if rotation.waits_for:
        text += f", waiting for {', '.join(rotation.waits_for)}"
    elif rotation.phase is RotationPhase.SWITCHED:
        text += ", waiting for you"
    if signer is None:  # The warning signer-lost has the next step.
        return text
    return f"{text}\n  hint: run `keel mesh etcd rotate-ca` on {signer} to see the next step"


def _recovery_text(recovery: RecoverySummary) -> str:
    if recovery.recoverable:
        return "recovery: ready, `keel mesh replace` can replace any dead member"
    return f"recovery: not ready, because {recovery.why}\n  hint: {recovery.remedy}"


def members_text(members: Iterable[MemberRow]) -> str:
    rows = [
        (
            member.name,
            member.state,
            member.address,
            _endpoint(member),
            _last_packet(member),
            _seconds(member.clock_offset_seconds),
        )
        for member in members
    ]
    return render.table(("NAME", "STATE", "ADDRESS", "ENDPOINT", "HEARD", "CLOCK"), rows)


def _endpoint(member: MemberRow) -> str:
    if member.relay:
        return f"through {member.relay}"
    return f"{member.endpoint} ({member.endpoint_source})" if member.endpoint else ""


def _path_lines(found: Status) -> Iterator[str]:
    """Describe the paths between the other members that are up, except the direct paths."""
    up = {member.name for member in found.members if member.state is Liveness.UP}
    peers: dict[tuple[str, str | None], list[str]] = {}  # by member and relay
    unreported: set[str] = set()
    for row in found.paths:
        name, peer = row.between
        if row.path is LinkKind.DIRECT or not up.issuperset(row.between):
            continue
        if row.path is LinkKind.UNKNOWN:
            unreported.update(row.between)
        else:
            peers.setdefault((name, row.relay), []).append(peer)
    for (name, relay), names in peers.items():
        if relay:
            yield f"{name} reaches {join_names(names)} through {relay}."
        else:
            yield f"{name} has no path to {join_names(names)}."
    if unreported:
        names_text = join_names(unreported)
        yield f"{names_text} did not report their paths. keel assumes that they reach each other."


def _no_members_text(warnings: Iterable[WarningRow]) -> str:
    """The table leaves out a member that is blocked, or whose removal is pending."""
    if any(warning.code in ("member-blocked", "window-open") for warning in warnings):
        return "This node is not connected to any other member."
    return "There are no other members. Run `keel mesh invite` to add one."


def _etcd_text(etcd: EtcdSummary) -> str:
    heading = f"etcd: {etcd.phase}, signer {etcd.signer or '<none>'}"
    if etcd.removed_signer:
        heading += f" ({etcd.removed_signer} was removed)"
    lines = [heading]
    if etcd.phase is ClusterPhase.READY and not (etcd.waiting or etcd.removed_signer):
        lines.append(_NO_CLUSTER)
    if etcd.voters:
        lines += _cluster_lines(etcd)
    for wait in etcd.waiting:
        lines.append(f"{wait.what} is waiting for {wait.waiting_for}: {wait.why}")
    for failure in etcd.failures:
        since = codec.time_text(failure.since)
        lines.append(f"failing since {since}: {failure.text} ({failure.code})")
    return "\n".join(lines)


def _cluster_lines(etcd: EtcdSummary) -> Iterator[str]:
    if etcd.source is not Source.ETCD:
        yield _SOURCES[etcd.source]
    names = {member.id: member.name for member in etcd.members}
    leader = names.get(etcd.leader, etcd.leader) if etcd.leader else "<none>"
    voters = "1 voter" if etcd.voters == 1 else f"{etcd.voters} voters"
    yield (
        f"cluster {etcd.cluster_id}: {voters}, quorum {etcd.quorum},"
        f" fault tolerance {etcd.fault_tolerance}, leader {leader}"
    )
    if etcd.fault_tolerance_limited_by is not None:
        limit = _limit_text(etcd.fault_tolerance_limited_by)
        yield f"The paths limit the fault tolerance: {limit}."
        yield "  hint: make the UDP port of one more member reachable. See docs/fault-tolerance.md"
    rows = [
        (member.name, member.id, member.role, _health(member), member.address)
        for member in etcd.members
    ]
    yield render.table(("NAME", "ID", "ROLE", "HEALTH", "ADDRESS"), rows)


def _limit_text(names: Sequence[str]) -> str:
    if not names:
        return "there is no quorum in which all voters reach each other"
    return f"writes can stop if {join_names(names)} {'fails' if len(names) == 1 else 'fail'}"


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
    """Return the age of the last packet: one number if the age is known, otherwise a range."""
    ago = _seconds(member.rx_age_seconds)
    at_most = _seconds(member.rx_age_at_most_seconds)
    if not ago or ago == at_most:
        return ago
    return f"{ago.removesuffix('s')}-{at_most}" if at_most else f">{ago}"


def _seconds(value: float | None) -> str:
    return "" if value is None else f"{value:.0f}s"
