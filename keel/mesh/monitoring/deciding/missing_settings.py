"""The advice about members that lack the alerts or the copies that other members have. Pure."""

from collections.abc import Iterator, Sequence

from keel.mesh.membership import announced
from keel.mesh.membership.members import Member, join_names, words_of
from keel.mesh.membership.records import SETTINGS
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import note, with_remedy
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.remedy import Remedy, run


def advice(mesh: MeshReport) -> Iterator[Problem]:
    """A joining member has announced nothing yet. A member without etcd has no snapshots."""
    members = [member for member in mesh.node.view.members if member.self_record]
    members.sort(key=lambda member: member.display)
    with_etcd = [member for member in members if member.capable]
    up = {mesh.node.key, *(one.member.key for one in mesh.members if one.state is Liveness.UP)}
    for code, duty, concerned in (
        (Code.MEMBER_WITHOUT_ALERTS, announced.ALERTS, members),
        (Code.MEMBER_WITHOUT_COPIES, announced.COPIES, with_etcd),
    ):
        having = [member for member in concerned if duty.word_in(words_of(member))]
        # A silent member may have got the settings since its last announcement.
        lacking = [member for member in concerned if member not in having and member.key in up]
        if having and lacking:
            sources = [member for member in having if member.key in up and member.speaks(SETTINGS)]
            found = note(code, subject=_names(lacking), detail=_names(having))
            yield with_remedy(found, _remedy(duty.path, lacking, sources))


def _remedy(setting: str, lacking: Sequence[Member], sources: Sequence[Member]) -> Remedy:
    if not sources or not all(member.speaks(SETTINGS) for member in lacking):
        return Remedy.of(f"set {setting} in /etc/keel/spec.yaml on {_names(lacking)}")
    command = f"keel spec copy {sources[0].display}"
    return Remedy.of(
        *(run(command, on=member.display) for member in lacking),
        f"if the command leaves an entry out, add that entry to {setting} yourself",
    )


def _names(members: Sequence[Member]) -> str:
    return join_names(member.display for member in members)
