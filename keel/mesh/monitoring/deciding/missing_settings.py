"""The advice about members whose settings are missing, or differ from those of the others. Pure."""

from collections.abc import Collection, Iterator, Sequence

from keel.mesh.membership.members import (
    Member,
    join_names,
    shared_election_ms,
)
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import note, with_remedy
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.results.remedy import Remedy, run
from keel.values.record_types import replace

IPV4_RANGE = "network.ipv4_range"


def advice(mesh: MeshReport) -> Iterator[Problem]:
    """A joining member has announced nothing yet. A member without etcd has no snapshots."""
    members = [member for member in mesh.node.view.members if member.self_record]
    members.sort(key=lambda member: member.display)
    with_etcd = [member for member in members if member.capable]
    alerting = [member for member in members if member.facts.sends_alerts]
    copying = [member for member in with_etcd if member.facts.copies_snapshots]
    with_ipv4 = [member for member in members if member.ipv4_range]
    up = {mesh.node.key, *(one.member.key for one in mesh.members if one.state is Liveness.UP)}
    for code, setting, concerned, having in (
        (Code.MEMBER_WITHOUT_ALERTS, "monitor.channels", members, alerting),
        (Code.MEMBER_WITHOUT_COPIES, "backup.copies", with_etcd, copying),
        (Code.MEMBER_WITHOUT_IPV4, IPV4_RANGE, members, with_ipv4),
    ):
        # A silent member may have got the settings since its last announcement.
        lacking = [member for member in concerned if member not in having and member.key in up]
        if having and lacking:
            sources = [member for member in having if member.key in up]
            found = note(code, subject=_names(lacking), detail=_names(having))
            yield with_remedy(found, _remedy(setting, lacking, sources))
    yield from _different_elections(with_etcd, up)


def _different_elections(members: Sequence[Member], up: Collection[str]) -> Iterator[Problem]:
    """A voter grants no vote before its own timeout, so a long timeout can delay every failover."""
    timeouts = {
        member.display: member.facts.election_ms
        or shared_election_ms(other for other in members if other is not member)
        for member in members
        if member.key in up
    }
    if len(set(timeouts.values())) > 1:
        listed = ", ".join(f"{timeout} ms on {name}" for name, timeout in timeouts.items())
        remedy = (
            "set the same etcd.election_ms in /etc/keel/spec.yaml on these members, and run"
            " `keel spec apply` on one member at a time"
        )
        text = f"the longest election timeout can delay a failover, and the specs differ: {listed}"
        found = note(Code.ELECTION_DIFFERS, remedy=remedy)
        yield replace(found, text=text, severity=Severity.ADVICE)


def _remedy(setting: str, lacking: Sequence[Member], sources: Sequence[Member]) -> Remedy:
    if not sources:
        return Remedy.of(f"set {setting} in /etc/keel/spec.yaml on {_names(lacking)}")
    command = f"keel spec copy {sources[0].display}"
    otherwise = f"if the command leaves an entry out, add that entry to {setting} yourself"
    if setting == IPV4_RANGE:
        otherwise = f"to copy no other setting, set {setting} yourself and run `keel spec apply`"
    return Remedy.of(*(run(command, on=member.display) for member in lacking), otherwise)


def _names(members: Sequence[Member]) -> str:
    return join_names(member.display for member in members)
