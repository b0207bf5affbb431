"""Marks the warnings that are only consequences of another warning. Pure.

A consequence keeps its own remedy, because an alert shows one warning alone. The status shows only
the remedy of the cause. So a warning is marked only if that remedy also clears the warning.
"""

from collections.abc import Sequence

from keel.mesh.monitoring import unreachable
from keel.mesh.monitoring.etcd_status import EtcdReport
from keel.mesh.monitoring.etcd_warnings import has_lost_data, why_silent
from keel.mesh.monitoring.situation import Situation
from keel.mesh.monitoring.status import MeshReport
from keel.mesh.monitoring.warning_catalog import SILENT_MEMBER, StatusWarning
from keel.record_types import replace

NO_NETWORK = ("interface-missing", "interface-changed", "wireguard-key-twice")
SET_UP_BY_JOIN = frozenset(
    {"interface-missing", "interface-changed", "channel-down", "unit-idle", "firewall-unloaded"}
)
"""The warnings of a node whose join was interrupted."""
NEED_VOTERS = frozenset({"etcd-no-quorum", "etcd-starting"})
"""etcd does not finish its start without a quorum."""
NEED_THE_ROOTS = NEED_VOTERS | {"etcd-down", "etcd-voter-silent", "etcd-failed", "crl-old"}
"""The warnings of a node that does not know the current root."""


def mark(situations: Sequence[Situation]) -> tuple[StatusWarning, ...]:
    warnings = [seen.warning for seen in situations]
    marked = [replace(seen.warning, caused_by=_cause_of(seen, warnings)) for seen in situations]
    if any(warning.code == "join-unconfirmed" for warning in warnings):
        return tuple(map(_after_interrupted_join, marked))
    return tuple(marked)


def _after_interrupted_join(warning: StatusWarning) -> StatusWarning:
    if warning.code in SET_UP_BY_JOIN or warning.caused_by in SET_UP_BY_JOIN:
        return replace(warning, caused_by="join-unconfirmed")
    return warning


def _cause_of(seen: Situation, warnings: Sequence[StatusWarning]) -> str | None:
    if seen.warning.code == "name-twice":
        return f"member-{seen.concerned()[0].state.value}" if seen.is_down() else None
    if seen.warning.code in SILENT_MEMBER and seen.new_relay() and not seen.has_no_network():
        return None  # The member needs a step of its own to find the new relay.
    return _cause(seen.warning, warnings, seen.mesh, seen.etcd)


def _cause(
    warning: StatusWarning, warnings: Sequence[StatusWarning], mesh: MeshReport, etcd: EtcdReport
) -> str | None:
    codes = {other.code for other in warnings}
    if etcd.unverified_successor and warning.code in NEED_THE_ROOTS:
        return "signer-moved"
    if warning.code == "etcd-no-fault-tolerance" and etcd.lost_signer:
        return "signer-lost"
    if warning.code == "etcd-waits":
        awaited = {wait.waiting_for for wait in etcd.waiting if wait.what == warning.subject}
        down = (w for w in warnings if w.code == "member-down" and w.subject in awaited)
        return next((_cause(w, warnings, mesh, etcd) or w.code for w in down), None)
    if warning.code in SILENT_MEMBER or warning.code == "all-silent":
        return _local_fault(warnings, mesh) or _lost_relay(warning, mesh)
    if warning.code not in NEED_VOTERS or "etcd-no-quorum" not in codes:
        return None
    if all(etcd.role_of(voter) for voter in etcd.silent_voters):
        return "etcd-down" if has_lost_data(etcd) else None
    missing = [why_silent(v, mesh, etcd) for v in etcd.silent_voters if not etcd.role_of(v)]
    if etcd.voters - len(missing) >= etcd.quorum or any(c not in SILENT_MEMBER for c, _ in missing):
        return None
    first = next(other for other in warnings if (other.code, other.subject) in missing)
    if cause := _cause(first, warnings, mesh, etcd):
        return cause
    return "all-silent" if "all-silent" in codes and not unreachable.members(mesh) else first.code


def _local_fault(warnings: Sequence[StatusWarning], mesh: MeshReport) -> str | None:
    """Return the code of the fault that keeps this node from reaching any member."""
    own = (w for w in warnings if w.code != "wireguard-key-twice" or w.subject == mesh.node.name)
    return next((warning.code for warning in own if warning.code in NO_NETWORK), None)


def _lost_relay(warning: StatusWarning, mesh: MeshReport) -> str | None:
    """Return the code of the warning about the member that an unreachable member needs."""
    for report in unreachable.members(mesh):
        if warning.code == "all-silent" or warning.subject == report.member.display:
            for needed in unreachable.needed_for(mesh, report):
                return f"member-{needed.state.value}"
    return None
