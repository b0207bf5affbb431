"""What the status, the doctor and the page report besides the warnings. Pure.

Neither kind of note raises an alert. Advice concerns a mesh that works, and leaves the verdict
alone. A problem of other members counts for the verdict, but those members send the alert.
"""

from collections.abc import Collection, Iterator
from itertools import combinations

from keel.mesh.etcdstate import exposed_root
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring import site_status
from keel.mesh.monitoring.etcd_status import EtcdReport
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.recovery_status import THEFT_REMEMBERED
from keel.mesh.monitoring.status import MeshReport, fault_tolerance
from keel.mesh.monitoring.verdict import EtcdState, overview
from keel.mesh.monitoring.warning_catalog import Note, StatusWarning
from keel.mesh.reach.tolerance import LinkKind
from keel.remedy import Remedy, run

LIMIT_HINT = (
    "make the UDP port of one more member reachable. See docs/nat.md, or docs/adopt.md if the"
    " members meet inside another WireGuard network"
)


def advice(
    mesh: MeshReport, etcd: EtcdReport, warnings: Collection[StatusWarning]
) -> Iterator[Note]:
    """Leave out what a warning already says."""
    if mesh.node.is_removed:
        return
    yield from _exposed_root(etcd)
    yield from _incomplete_revocation(etcd)
    codes = {warning.code for warning in warnings}
    limited_by = fault_tolerance(mesh, etcd).limited_by
    if limited_by is not None and "etcd-voters-apart" not in codes:
        text = limit_text(sorted(map(mesh.node.name_of, limited_by)))
        yield Note(code="path-relayed", text=text, remedy=LIMIT_HINT)
    yield from site_status.advice(mesh, etcd)
    recovery = mesh.recovery
    if not recovery.recoverable and codes.isdisjoint(("recovery-outdated", "signer-unexported")):
        yield Note(
            code="recovery-outdated" if recovery.recipient else "recovery-key-missing",
            text=f"recovery is not ready, because {recovery.why}",
            remedy=recovery.remedy or "",
        )


def _exposed_root(etcd: EtcdReport) -> Iterator[Note]:
    if etcd.signer is None:  # Only a signer can replace the root, and a warning asks for one.
        return
    ends = (
        f"otherwise ignore this advice, which ends {THEFT_REMEMBERED.days} days after the removal"
    )
    for name in etcd.removed_root_holders:
        text = f"the removed member {name} had the key of etcd's root certificate"
        remedy = Remedy.of(exposed_root.if_stolen(name, etcd.signer), ends)
        yield Note(code="root-key-exposed", text=text, remedy=str(remedy), next=remedy.commands)


def _incomplete_revocation(etcd: EtcdReport) -> Iterator[Note]:
    names = join_names(set(etcd.signers_with_lost_ledger))
    if not names or etcd.signer is None or etcd.rotation is not None:
        return
    text = (
        f"removed members may have valid certificates that {names} signed after the signer's keys"
        " were copied, and keel cannot revoke those"
    )
    remedy = run("keel mesh etcd rotate-ca start --follow", "to replace the root", on=etcd.signer)
    yield Note(code="revocation-incomplete", text=text, remedy=str(remedy), next=remedy.commands)


def limit_text(names: Collection[str]) -> str:
    limit = "there is no quorum in which all voters reach each other"
    if names:
        limit = f"writes can stop if {join_names(names)} {'fails' if len(names) == 1 else 'fail'}"
    return f"the paths limit the fault tolerance: {limit}"


def problems_elsewhere(
    mesh: MeshReport, etcd: EtcdReport, warnings: Collection[StatusWarning]
) -> Iterator[Note]:
    """Return the faults of other members that cause no warning on this node."""
    if mesh.node.is_removed:
        return
    up = [report.member for report in mesh.members if report.state is Liveness.UP]
    apart: dict[str, list[str]] = {}
    for one, other in combinations(up, 2):
        has_warning = {one.key, other.key} <= etcd.serving_voters and any(
            warning.code == "etcd-voters-apart" for warning in warnings
        )
        if mesh.topology.link(one.key, other.key).kind is LinkKind.NONE and not has_warning:
            apart.setdefault(one.display, []).append(other.display)
    for name, names in apart.items():
        yield _see_there("members-apart", f"{name} has no path to {join_names(names)}", name)
    # Only the members of the cluster warn about its voters.
    names = [row.name for row in overview(mesh, etcd) if row.etcd is EtcdState.NOT_SERVING]
    if names and all(warning.code == "etcd-waits" for warning in warnings):
        yield _see_there(
            "etcd-not-serving", f"etcd is not serving on {join_names(names)}", names[0]
        )


def _see_there(code: str, text: str, name: str) -> Note:
    remedy = f"run `keel mesh status` on {name}, and follow its hints"
    return Note(code=code, text=text, remedy=remedy)
