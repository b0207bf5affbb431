"""Recognizes that a whole site is silent, from both sides of its link. Pure.

Invariants:
* Another site is blamed only while a member responds. If nobody responds, a fault near this node is
  more likely. Behind NAT, that is the site's link. Otherwise the cause is left open.
* (O1) A lost relay is a better explanation than a site, because its repair has a fixed order.
"""

import sys
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from keel.mesh.invite.fallback import public, reachable
from keel.mesh.monitoring.deciding import unreachable
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import TOGETHER, Problem
from keel.mesh.reach import site_loss
from keel.mesh.reach.sites import Site
from keel.values.record_types import replace

SEPARATOR = ", "  # The subject of both warnings lists the members of the site.


def at_other_sites(mesh: MeshReport) -> list[MemberReport]:
    here = next((site.keys for site in mesh.sites if mesh.node.key in site.keys), frozenset())
    return [one for one in mesh.members if one.member.key not in here and not _is_near(mesh, one)]


def _is_near(mesh: MeshReport, report: MemberReport) -> bool:
    """The guess of a site needs members elsewhere, so a private address counts too."""
    if report.heard_at is None or public([report.heard_at]):
        return False
    return not (report.member.site and mesh.node.me and mesh.node.me.site)


def hears_only_this_site(mesh: MeshReport) -> bool:
    others = at_other_sites(mesh)
    me, members = mesh.node.me, mesh.node.view.members
    is_behind_nat = me is not None and me not in reachable(members) and mesh.device is not None
    return bool(others) and (_is_anyone_up(mesh) or is_behind_nat) and _are_silent(mesh, others)


def _is_anyone_up(mesh: MeshReport) -> bool:
    return any(report.state is Liveness.UP for report in mesh.members)


def _are_silent(mesh: MeshReport, reports: Sequence[MemberReport]) -> bool:
    """Another member may still report a path for some seconds after the last packet."""
    return not any(
        report.state is Liveness.UP
        or report.heard
        or (report.state is Liveness.DOWN and mesh.witnesses[report.member.key])
        for report in reports
    )


def _is_urgent(reports: Sequence[MemberReport], etcd: EtcdReport) -> bool:
    """Without a quorum the operator cannot wait, so members that are only suspect count too."""
    has_no_leader = etcd.in_cluster and not etcd.known.leader
    return has_no_leader or any(report.state is Liveness.DOWN for report in reports)


def is_cut_off(mesh: MeshReport, etcd: EtcdReport) -> bool:
    """Several members must fall silent together, because one may just be down (O1)."""
    independent = [report for report in at_other_sites(mesh) if report.lost_path is None]
    unknown = sys.float_info.max  # No packet has arrived since the interface came up.
    ages = sorted(
        unknown if one.silent_seconds is None else one.silent_seconds for one in independent
    )
    is_together = len(ages) > 1 and ages[1] - ages[0] <= TOGETHER.total_seconds()
    return hears_only_this_site(mesh) and is_together and _is_urgent(independent, etcd)


def offline_sites(mesh: MeshReport, etcd: EtcdReport) -> Iterator[tuple[Site, list[MemberReport]]]:
    if not _is_anyone_up(mesh) or is_cut_off(mesh, etcd) or unreachable.members(mesh):
        return
    elsewhere = {report.member.key: report for report in at_other_sites(mesh)}
    for site in mesh.sites:
        reports = [elsewhere[member.key] for member in site.members if member.key in elsewhere]
        is_whole_site = len(reports) == len(site.members) > 1
        if is_whole_site and _are_silent(mesh, reports) and _is_urgent(reports, etcd):
            yield site, reports


def why_silent(mesh: MeshReport, etcd: EtcdReport) -> dict[str, str]:
    """Map the name of each member that an outage of a site explains to that explanation."""
    if is_cut_off(mesh, etcd):
        either = "either this site is cut off, or that member is down"  # Both look the same here.
        return {report.member.display: either for report in at_other_sites(mesh)}
    sites = offline_sites(mesh, etcd)
    return {name: "its site is offline" for site, _ in sites for name in site.member_names}


def add_to(
    warnings: Sequence[Problem], mesh: MeshReport, etcd: EtcdReport, now: datetime
) -> tuple[Problem, ...]:
    """Add the warnings about sites, and no longer call the members behind them down."""
    reasons = why_silent(mesh, etcd)

    def reworded(warning: Problem) -> Problem:
        if warning.code not in SILENT_MEMBER or warning.subject not in reasons:
            return warning
        return replace(
            warning, text=f"{warning.subject} is unreachable: {reasons[warning.subject]}"
        )

    return (*map(reworded, warnings), *_warnings(mesh, etcd, now))


def _warnings(mesh: MeshReport, etcd: EtcdReport, now: datetime) -> Iterator[Problem]:
    if is_cut_off(mesh, etcd):
        others = at_other_sites(mesh)
        here = [mesh.node.name, *(one.member.display for one in mesh.members if one not in others)]
        warning = warn(Code.SITE_CUT_OFF, subject=SEPARATOR.join(sorted(here)))
        yield replace(warning, since=last_packet(others, now))
    for site, reports in offline_sites(mesh, etcd):
        detail = f"{site_loss.title(site)} is offline{_effect(site, etcd)}"
        warning = warn(Code.SITE_OFFLINE, subject=SEPARATOR.join(site.member_names), detail=detail)
        yield replace(warning, since=last_packet(reports, now))


def last_packet(reports: Sequence[MemberReport], now: datetime) -> datetime | None:
    ages = [report.silent_seconds for report in reports if report.silent_seconds is not None]
    return now - timedelta(seconds=min(ages)) if ages else None


def _effect(site: Site, etcd: EtcdReport) -> str:
    """A lost quorum has a warning of its own."""
    if not etcd.known.leader:
        return ""
    effect = ". etcd keeps serving"
    if etcd.spare_voters <= 0:
        effect += ", but tolerates no further failure"
    if etcd.signer in site.member_names:
        effect += f". Without the signer, {etcd.signer}, no node can join etcd"
    return effect
