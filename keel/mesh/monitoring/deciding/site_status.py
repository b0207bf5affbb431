"""The sites in the status: their rows, and the advice about their loss. Pure."""

from collections.abc import Iterator

from msgspec import Struct

from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport, Role
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import note, with_remedy
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.reach import site_loss
from keel.mesh.reach.site_loss import Layout
from keel.mesh.reach.tolerance import Keys
from keel.results.remedy import Remedy


class SiteRow(Struct, frozen=True, kw_only=True):
    """A site that has a name or several members. Every other member is a site of its own."""

    name: str | None
    members: tuple[str, ...]
    guessed_from: str | None


def rows(mesh: MeshReport) -> tuple[SiteRow, ...]:
    return tuple(
        SiteRow(name=site.name, members=site.member_names, guessed_from=site.guessed_from)
        for site in mesh.sites
        if site.name or len(site.members) > 1
    )


def advice(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Problem]:
    """While a voter is down, the remedy has to wait, because it changes the voters."""
    layout = Layout(sites=mesh.sites, voters=_voters(mesh, etcd), signer=etcd.signer)
    silent = [key for key in layout.voters if etcd.roles.get(key) is not Role.VOTER]
    if len(layout.voters) - len(silent) < layout.quorum:
        return
    for site in site_loss.indispensable(layout, mesh.topology):
        if not silent:
            remedy = site_loss.remedy_for(layout, site)
        elif layout.missing_votes(site):
            names = join_names(map(mesh.node.name_of, silent))
            remedy = Remedy.of(f"the status shows the cure once etcd serves on {names} again")
        else:
            continue  # The cause is the silent voter, which has its own warning.
        text = site_loss.describe(layout, site)
        yield with_remedy(note(Code.SITE_STOPS_ETCD, detail=text), remedy)


def _voters(mesh: MeshReport, etcd: EtcdReport) -> Keys:
    """A node without etcd has no member list, and goes by the roles that the members report."""
    members = mesh.node.view.members
    if etcd.members:  # The list may still have a member that has just left the mesh.
        listed = {entry.key for entry in etcd.members if not entry.learner}
        return Keys(member.key for member in members if member.key in listed)
    may_vote = (Role.VOTER, Role.SILENT, None)
    return Keys(m.key for m in members if m.capable and etcd.roles.get(m.key) in may_vote)
