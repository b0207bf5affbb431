"""What the status, the doctor and the page report besides the warnings. Pure.

Neither kind of note raises an alert. Advice concerns a mesh that works, and leaves the verdict
alone. A problem of other members counts for the verdict, but those members send the alert.
"""

from collections.abc import Collection, Iterator
from itertools import combinations

from keel.mesh.etcdstate import remedies
from keel.mesh.membership.members import call_old, join_names
from keel.mesh.monitoring.deciding import etcd_space, missing_settings, service_status, site_status
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport, Role
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import THEFT_REMEMBERED, MeshReport, fault_tolerance
from keel.mesh.monitoring.deciding.verdict import EtcdState, overview
from keel.mesh.monitoring.problems.catalog import note, with_remedy
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.reach.tolerance import LinkKind
from keel.results.remedy import Case, Remedy, run, when
from keel.values.record_types import replace

USUAL_ELECTIONS = 4
"""In an hour, as in debian/monitoring. A restart of every voter can cause that many."""


def detect(mesh: MeshReport, etcd: EtcdReport, warnings: Collection[Problem]) -> Iterator[Problem]:
    if mesh.node.is_removed:
        return
    yield from _problems_elsewhere(mesh, etcd, warnings)
    if mesh.unapplied:
        yield note(Code.SPEC_NOT_APPLIED, detail=join_names(mesh.unapplied))
    if etcd.refused_clients is None:
        yield note(Code.JOURNAL_UNREADABLE)
    yield from _exposed_root(etcd)
    yield from _incomplete_revocation(etcd)
    limited_by = fault_tolerance(mesh, etcd).limited_by
    if limited_by is not None:
        yield limited_tolerance(sorted(map(mesh.node.name_of, limited_by)))
    yield from site_status.advice(mesh, etcd)
    yield from missing_settings.advice(mesh)
    yield from service_status.advice(mesh)
    yield from etcd_space.advice(etcd, mesh.node.name)
    yield from _frequent_pauses(etcd)
    if gap := mesh.local.recovery_gap:
        found = note(Code.RECOVERY_OUTDATED, remedy=gap.remedy)
        text = f"recovery is not ready, because {gap.why}"
        yield replace(found, text=text, severity=Severity.ADVICE)


def _exposed_root(etcd: EtcdReport) -> Iterator[Problem]:
    if etcd.signer is None:  # Only a signer can replace the root, and a warning asks for one.
        return
    ends = f"ends {THEFT_REMEMBERED.days} days after the removal"
    otherwise = f"otherwise ignore this advice, which {ends}"
    for name in etcd.removed_root_holders:
        if_unerased = when(Case.UNERASED, [name], _rotate(etcd, etcd.signer))
        remedy = Remedy.of(remedies.if_stolen(name, etcd.signer), if_unerased, otherwise)
        likely = f"erase that member's disk. If you cannot, replace the root. This advice {ends}"
        found = with_remedy(note(Code.ROOT_KEY_EXPOSED, subject=name), remedy)
        yield replace(found, text=call_old(found.text), likely=likely)


def _incomplete_revocation(etcd: EtcdReport) -> Iterator[Problem]:
    if not etcd.is_ledger_doubtful or etcd.signer is None or etcd.rotation is not None:
        return
    remedy = _rotate(etcd, etcd.signer)
    if etcd.signer_key and etcd.roles.get(etcd.signer_key) is Role.NONE:  # It cannot rotate.
        remedy = remedies.replace_root(etcd.signer, "to replace the root")
    yield with_remedy(note(Code.REVOCATION_INCOMPLETE), remedy)


def _rotate(etcd: EtcdReport, signer: str) -> Remedy:
    if etcd.rotation is not None:  # A second start would be refused.
        return run("keel mesh etcd rotate-ca", "to see the rotation's next step", on=signer)
    return run("keel mesh etcd rotate-ca start --follow", "to replace the root", on=signer)


def limited_tolerance(names: Collection[str]) -> Problem:
    limit = "there is no quorum in which all voters reach each other"
    if names:
        limit = f"writes can stop if {join_names(names)} {'fails' if len(names) == 1 else 'fail'}"
    return note(Code.PATH_RELAYED, detail=limit)


def _problems_elsewhere(
    mesh: MeshReport, etcd: EtcdReport, warnings: Collection[Problem]
) -> Iterator[Problem]:
    """Return the faults of other members that cause no warning on this node."""
    for report in mesh.members:
        if report.critical:
            detail = "; ".join(report.critical)
            yield note(Code.MEMBER_CRITICAL, subject=report.member.display, detail=detail)
        for member in (one for one in mesh.node.view.members if one.name in report.refused):
            client = f"{' or '.join(member.facts.etcd_clients)} on {member.display}"
            found = note(Code.CLIENT_REFUSED, remedy=f"restart the service {client}")
            refuses = f"etcd on {report.member.display} keeps refusing a client"
            yield replace(found, text=f"{refuses}, probably the service {client}")
    up = [report.member for report in mesh.members if report.state is Liveness.UP]
    apart: dict[str, list[str]] = {}
    for one, other in combinations(up, 2):
        has_warning = {one.key, other.key} <= etcd.serving_voters and any(
            warning.code == Code.ETCD_VOTERS_APART for warning in warnings
        )
        if mesh.topology.link(one.key, other.key).kind is LinkKind.NONE and not has_warning:
            apart.setdefault(one.display, []).append(other.display)
    for name, names in apart.items():
        yield note(Code.MEMBERS_APART, subject=name, detail=join_names(names))
    if names := [row.name for row in overview(mesh, etcd) if row.etcd is EtcdState.NOT_SERVING]:
        yield note(Code.ETCD_NOT_SERVING, subject=names[0], detail=join_names(names))


def _frequent_pauses(etcd: EtcdReport) -> Iterator[Problem]:
    if not etcd.known.leader:
        return
    if etcd.recent_elections > USUAL_ELECTIONS:
        yield note(Code.ETCD_ELECTIONS, detail=str(etcd.recent_elections))
    if etcd.disk_stalls:
        yield note(Code.ETCD_DISK_STALLS)
