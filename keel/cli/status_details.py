"""The text of `keel mesh etcd status`, and the details that `keel mesh status --long` adds."""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address

from keel.cli import render
from keel.formats import codec
from keel.mesh.etcd.cluster.member_list import Source
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationSummary
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.mesh.monitoring.deciding.etcd_report import ClusterPhase
from keel.mesh.monitoring.deciding.notes import limited_tolerance
from keel.mesh.monitoring.deciding.status_document import (
    EtcdMemberRow,
    EtcdSummary,
    MemberRow,
    Status,
)
from keel.mesh.monitoring.deciding.verdict import ClusterState, EtcdState
from keel.text import hint_steps

_SOURCES = {
    Source.STALE: "This node sees no leader. The list below is its own copy, and may be outdated.",
    Source.RECORD: (
        "etcd did not return its member list. The list below is the last one from the signer,"
        " and shows any learner as a voter."
    ),
}
"""Where the list of members comes from, if etcd cannot return the current list."""

_NO_ETCD_SEEN = (EtcdState.NONE, EtcdState.UNKNOWN)
_NO_CLUSTER = (
    "There is no etcd cluster yet. It needs three members that can run etcd.\n"
    "Run `keel mesh invite` to add members; the third one starts the cluster when it joins.\n"
    "If the mesh already has three such members, run `keel mesh etcd form`."
)


def paragraphs(found: Status) -> Iterator[str]:
    """Return the details of --long."""
    mesh = found.mesh
    node = found.node
    bound = "" if node.tcp_bound == "off" else f", TCP {node.tcp_bound}"
    yield (
        f"mesh {mesh.id} ({mesh.prefix}), roster {mesh.digest[:12]}\n"
        f"this node is {node.name or '<removed>'} at {node.address}, {node.mode}, WireGuard"
        f" {node.backend or '<missing>'}, MTU {node.mtu or '<unknown>'}{bound}"
    )
    if found.members:
        yield members_text(found.members)
    if mesh.ipv4_range:
        yield _ipv4_text(found)
    if found.etcd.phase is not ClusterPhase.NONE:
        yield _etcd_text(found.etcd)
    has_unreachable = any(member.unreachable for member in found.members)
    if found.recovery.recoverable and not (found.verdict.removed or has_unreachable):
        yield "recovery: ready, `keel mesh replace` can replace any dead member"


def ipv4_addresses(found: Status) -> dict[str, IPv4Address | None]:
    addresses = {member.name: member.ipv4_address for member in found.members}
    addresses[found.node.name or "<removed>"] = found.node.ipv4_address
    return addresses


def _ipv4_text(found: Status) -> str:
    addresses = ipv4_addresses(found)
    rows = [(name, str(addresses[name] or "-")) for name in sorted(addresses)]
    return render.table(("NAME", f"ADDRESS IN {found.mesh.ipv4_range}"), rows)


def _with_hint(text: str, hint: str) -> str:
    return "\n".join((text, *hint_steps.lines(hint, label="  hint:")))


def cluster_paragraphs(found: Status) -> Iterator[str]:
    """Return the output of `keel mesh etcd status`."""
    etcd = found.etcd
    yield _etcd_text(etcd)
    if etcd.phase is ClusterPhase.NONE:
        yield _without_etcd(found)
    if etcd.fault_tolerance_limited_by is not None:
        limit = limited_tolerance(etcd.fault_tolerance_limited_by)
        yield _with_hint(f"advice: {limit.text}", limit.remedy)
    if found.rotation is not None:
        # Without a signer, the warning signer-lost has the next step.
        hint = rotation_hint(etcd.signer) if etcd.signer else ""
        yield _with_hint(rotation_text(found.rotation), hint)
    rows = [
        (certificate.kind, codec.format_time(certificate.not_after), certificate.serial)
        for certificate in etcd.certificates
    ]
    if rows:
        yield render.table(("CERTIFICATE", "EXPIRES", "SERIAL"), rows)


def _without_etcd(found: Status) -> str:
    """Say where etcd runs, or else what a cluster needs."""
    if names := [row.name for row in found.overview if row.etcd not in _NO_ETCD_SEEN]:
        return f"This node runs no etcd. Run `keel mesh etcd status` on {names[0]} instead."
    if found.verdict.etcd is not ClusterState.NONE:
        return "This node runs no etcd, and no member with etcd responds. Run `keel mesh status`."
    capable = found.node.capable + sum(member.capable for member in found.members)
    if capable >= BOOTSTRAP_SIZE:
        return (
            "There is no etcd cluster yet. To start one, run `keel mesh etcd form` on a member that"
            " can run etcd."
        )
    return (
        "There is no etcd cluster yet. It needs three members that can run etcd, and the mesh has"
        f" {capable or 'none'}.\n"
        "On the members that are to run etcd, install the package keel-overlay-etcd, set"
        " installation.mode to cloud_advanced in the spec, and run `keel spec apply`.\n"
        "Then run `keel mesh etcd form` on one of those members."
    )


def rotation_text(rotation: RotationSummary) -> str:
    text = f"root rotation: {rotation.phase} since {codec.time_text(rotation.since)}"
    if rotation.waits_for:
        text += f", waiting for {rotation.text}"
    elif rotation.phase is RotationPhase.SWITCHED:
        text += ", waiting for you"
    return text


def rotation_hint(signer: str) -> str:
    return f"run `keel mesh etcd rotate-ca` on {signer} to see the next step"


def members_text(members: Iterable[MemberRow]) -> str:
    rows = [
        (
            member.name,
            "unreachable" if member.unreachable else member.state,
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


def _etcd_text(etcd: EtcdSummary) -> str:
    heading = f"etcd: {etcd.phase}, signer {etcd.signer or '<none>'}"
    if etcd.removed_signer:
        heading += f" ({etcd.removed_signer} was removed)"
    lines = [heading]
    if etcd.phase is ClusterPhase.READY and not (etcd.waiting or etcd.removed_signer):
        lines.append(_NO_CLUSTER)
    if etcd.voters:
        lines += _cluster_lines(etcd)
    lines += [copy.text for copy in etcd.data_copies]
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
    rows = [
        (member.name, member.id, member.role, _health(member), member.address)
        for member in etcd.members
    ]
    yield render.table(("NAME", "ID", "ROLE", "HEALTH", "ADDRESS"), rows)


def _health(member: EtcdMemberRow) -> str:
    if member.healthy:
        return "healthy"
    return "not serving" if member.answers else "silent"


def _last_packet(member: MemberRow) -> str:
    """Return the age of the last packet: one number if the age is known, otherwise a range."""
    ago = _seconds(member.rx_age_seconds)
    at_most = _seconds(member.rx_age_at_most_seconds)
    if not ago or ago == at_most:
        return ago
    return f"{ago.removesuffix('s')}-{at_most}" if at_most else f">{ago}"


def _seconds(value: float | None) -> str:
    return "" if value is None else f"{value:.0f}s"
