"""The warnings about members that do not respond, and the checks that find out why. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding import path_warnings, site_outage, unreachable
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.text.durations import duration
from keel.values.record_types import replace
from keel.values.types import split_host_name

RECENT_SECONDS = 25.0
"""Two and a half keepalive intervals. One lost packet is normal on a bad link."""
ALL_SILENT_SECONDS = 600.0
"""Most links recover sooner, and the sync has retried ten times by then."""
HANDSHAKE_LIFE = timedelta(seconds=180)
"""WireGuard repeats its handshake every two minutes, and discards a session after three."""
OWN_NETWORK_FIRST = (
    "no other member responds, so run `keel mesh doctor` to check this node's own network first."
    " Then run `keel mesh status` on another member, because the other members may still be working"
)


def all_silent(mesh: MeshReport, now: datetime) -> Iterator[Problem]:
    """For a node that was removed while it was offline, this is the only sign of the removal."""
    if mesh.device is None or {report.state for report in mesh.members} != {Liveness.DOWN}:
        return
    ages = [report.silent_seconds for report in mesh.members if report.silent_seconds is not None]
    if all(map(is_long_silent, mesh.members)):
        detail = f"for {duration(min(ages))}" if ages else "since the interface came up"
        warning = warn(Code.ALL_SILENT, subject=mesh.node.name, detail=detail)
        yield replace(warning, since=site_outage.last_packet(mesh.members, now))


def unresolved_names(mesh: MeshReport, now: datetime) -> Iterator[Problem]:
    """A failed lookup keeps the last address, so it matters only while a member is silent."""
    silent = [one for one in mesh.members if one.state is Liveness.DOWN and not one.heard]
    for name, failures in mesh.failed_lookups.items():
        cut_off = [one for one in silent if name in (one.member.display, mesh.node.name)]
        if cut_off:
            detail = "; ".join(f"{split_host_name(at)[0]}: {why}" for at, why in failures.items())
            warning = warn(Code.HOST_NAME_UNRESOLVED, subject=name, detail=detail)
            yield replace(warning, since=site_outage.last_packet(cut_off, now))


def with_silent_voters_down(mesh: MeshReport) -> MeshReport:
    """Return the report for a time when etcd has had no leader for longer than an election takes.

    That alert cannot wait until the voters count as down, and no second message follows it. The
    lost leader confirms what the missing packets suggest.
    """

    def judged(report: MemberReport) -> MemberReport:
        is_silent = not report.heard and (report.silent_seconds or 0) >= RECENT_SECONDS
        is_down = report.state is Liveness.SUSPECT and report.member.capable and is_silent
        return replace(report, state=Liveness.DOWN) if is_down else report

    return replace(mesh, members=tuple(map(judged, mesh.members)))


def is_long_silent(report: MemberReport) -> bool:
    return report.silent_seconds is None or report.silent_seconds >= ALL_SILENT_SECONDS


def warning_about(mesh: MeshReport, report: MemberReport, now: datetime) -> Problem:
    name = report.member.display
    warning = warn(report.silence_code, subject=name, detail=_describe_silence(report))
    if report.state is Liveness.DOWN and report.silent_seconds is not None:
        warning = replace(warning, since=now - timedelta(seconds=report.silent_seconds))
    if why := unreachable.why(mesh, report):
        warning = replace(warning, text=f"{name} is unreachable: {why}")
    return warning


def with_severity(warning: Problem, mesh: MeshReport, etcd: EtcdReport) -> Problem:
    """A member that neither votes nor relays may be switched off."""
    down = (one for one in mesh.members if one.member.display == warning.subject)
    report = next(down, None) if warning.code == Code.MEMBER_DOWN else None
    if report is None or _is_needed(mesh, etcd, report):
        return warning
    return replace(warning, severity=Severity.WARNING)


def _is_needed(mesh: MeshReport, etcd: EtcdReport, report: MemberReport) -> bool:
    """In a mesh without etcd, no member counts less than another."""
    voters = {one.key for one in mesh.node.view.members if one.capable}
    voters |= {entry.key for entry in etcd.members if entry.key}  # Their spec may have changed.
    if report.member.key in voters or not voters:
        return True
    is_relay = any(report in unreachable.needed_for(mesh, other) for other in mesh.members)
    return is_relay or mesh.lacks_path


def first_checks(mesh: MeshReport, reports: Sequence[MemberReport]) -> str:
    names = join_names(report.member.display for report in reports)
    check = f"check that {names} {'is' if len(reports) == 1 else 'are'} running and online"
    if {report.state for report in mesh.members} != {Liveness.DOWN}:
        if site_outage.hears_only_this_site(mesh):
            return f"{check}, and that this site's internet link works"
        return f"{check}. Then run `keel mesh status` on {names}"
    if unreachable.members(mesh):  # One silent relay explains why no member responds.
        return f"{check}, and that this node is online"
    if mesh.cut_off:
        check = OWN_NETWORK_FIRST
    else:
        check += ", and that this node is online"
    return f"{check}. {path_warnings.needs(mesh)}"


def _describe_silence(report: MemberReport) -> str:
    at_least = report.silent_seconds
    at_most = report.silent_at_most
    if at_least is None:
        return "it did not respond, and no packet has arrived from it"
    if at_least >= RECENT_SECONDS:
        return f"it did not respond, and no packet has arrived for {duration(at_least)}"
    if at_most is None:
        return "it did not respond, and the time of its last packet is unknown"
    if round(at_most) == round(at_least):
        age = duration(at_least)
    elif round(at_least) == 0:
        age = f"up to {duration(at_most)}"
    else:
        age = f"between {duration(at_least)} and {duration(at_most)}"
    return f"it did not respond, and its last packet arrived {age} ago"


def checks_for_no_answer(report: MemberReport, now: datetime) -> str:
    """Return the checks for a member whose packets arrive, but which does not respond.

    If there is no recent handshake, those packets are only failed attempts at a handshake. A
    routing rule on this node has the same signs as a firewall on the member, so neither is blamed.
    """
    name = report.member.display
    doctor = f"Run `keel mesh doctor` on this node and on {name} to check routes and firewalls"
    handshake = report.peer.latest_handshake if report.peer else None
    if handshake is None or abs(now - handshake) >= HANDSHAKE_LIFE:
        return (
            f"packets from {name} arrive, but the WireGuard handshake does not complete. {doctor}."
            " If that shows no cause, check the routers and firewalls between the two machines"
        )
    if report.shut:
        return f"packets from {name} arrive, but no connection to {name} opens. {doctor}"
    return (
        f"run `keel mesh status` again in 30 seconds, on this node and on {name}. If the warning"
        " remains, run `keel mesh doctor` on both"
    )
