"""Decides which warnings about the etcd cluster apply. Pure.

Each cause gets one warning. The consequences of a cause are appended to the text of that warning.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from cryptography import x509

from keel.formats import codec
from keel.mesh.etcd.cluster.listing import Source, remedy_for
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcd.cluster.version_policy import Versions
from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.etcd.local.series import BESIDE, version_text
from keel.mesh.etcd.local.transfer_progress import FOLLOW
from keel.mesh.etcd.rotation import phases
from keel.mesh.etcd.rotation.phases import RotationSummary
from keel.mesh.etcd_errors import NAMELESS
from keel.mesh.etcd_ids import CLIENT_PORT, PEER_PORT, id_text
from keel.mesh.etcdpki.renewal_policy import CERTIFICATE_SOON
from keel.mesh.monitoring.deciding import etcd_space, path_warnings
from keel.mesh.monitoring.deciding.etcd_report import (
    CLIENT,
    INTERMEDIATE,
    MEMBER,
    OPERATOR,
    ROOT,
    ClusterPhase,
    EtcdReport,
    Memory,
    Role,
)
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import ALARMS, of_failure, warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import clock_skew
from keel.ports.etcd import Alarm
from keel.results import rule_names
from keel.results.outcome import Waiting
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Mode, parse_version

SAFE_VOTERS = 3  # A smaller cluster tolerates no failure, even if all its voters are healthy.
LOCAL_CAUSES = frozenset(
    {Code.ETCD_DOWN, Code.ETCD_STARTING, Code.ETCD_UNGUARDED, Code.ETCD_UNIT_CHANGED}
)
"""The warnings that explain why the local etcd does not serve."""
HIDING_CAUSES = frozenset({Code.MEMBER_BLOCKED, Code.CLOCK_OFF, Code.ETCD_UNKNOWN_HERE})
"""These causes hide a voter only from this node. The voter may still be serving."""
PROGRAM_SOON = timedelta(days=30)
"""Leaves the operator enough time to install a new certificate on another machine."""
ROOT_SOON = timedelta(days=730)
"""A rotation takes minutes, but can wait a long time for a member that is offline."""
AWAIT_LEARNER = "keep the learner online. keel makes it a voter once it has copied the data"
DEFAULTS_FILE = "/etc/default/etcd"
COPYING = "is copying the data, and is not serving yet"
CHECK_FIREWALL = f"Check that no firewall blocks TCP port {PEER_PORT} inside the mesh"

# A value of `Problem.reason`.
OWN_RENEWAL = "own-renewal"  # This node renews the certificate without the signer.
HIGH_MEMORY_PERCENT = 60  # On 512 MB, the kernel, systemd and keel need most of the rest.
KILL_SHOWN_FOR = timedelta(hours=1)


def add_to(
    mesh_warnings: Iterable[Problem],
    spec: Spec,
    mesh: MeshReport,
    etcd: EtcdReport,
    now: datetime,
) -> tuple[Problem, ...]:
    """Append the warnings about etcd, and add to each warning its effect on the cluster."""
    warnings = list(mesh_warnings)
    mode = spec.installation.mode
    if etcd.in_cluster and mode is not Mode.CLOUD_ADVANCED:
        warnings.append(warn(Code.MODE_KEPT, subject=etcd.phase.value, detail=mode.value))
    warnings += _etcd_warnings(mesh, etcd, now)
    warnings = [replace(w, text=w.text + _effect_on_quorum(w, mesh, etcd)) for w in warnings]
    return tuple(_with_effect_on_signing(warning, mesh, etcd) for warning in warnings)


def _client_refused(mesh: MeshReport, machine: str, detail: str) -> Problem:
    members = (member for member in mesh.node.view.members if member.display == machine)
    names = " or ".join(name for member in members for name in member.facts.etcd_clients)
    if not names:
        return warn(Code.CLIENT_REFUSED, subject=machine, detail=detail)
    remedy = f"restart the service {names} on {machine}, or another program there with old files"
    detail = f"probably the service {names}, {detail}"
    return warn(Code.CLIENT_REFUSED, subject=machine, detail=detail, remedy=remedy)


def _etcd_warnings(mesh: MeshReport, etcd: EtcdReport, now: datetime) -> Iterator[Problem]:
    causes = [*_availability(mesh, etcd), *_membership(mesh, etcd), *_signer(etcd)]
    yield from causes
    if etcd.diverged_copy and not any(one.code == Code.ETCD_DIVERGED for one in causes):
        yield _diverged(etcd)
    has_failed = any(failure.code == etcd.obstacle for failure in etcd.failures)
    if not (causes or has_failed or (etcd.in_cluster and etcd.silent_voters)):
        yield from (_waiting(wait, etcd) for wait in etcd.waiting)
    reported = {warning.reason for warning in causes}
    if mesh.removed:
        reported.add(Code.NODE_REMOVED)
    yield from (of_failure(failure) for failure in etcd.failures if failure.code not in reported)
    yield from _certificates(etcd, now)
    for machine, last, error in etcd.refused_clients or ():
        detail = f"last at {codec.time_text(last)}: {error}"
        yield _client_refused(mesh, machine, detail)
    if etcd.rotation is not None and etcd.signer == mesh.node.name:  # One alert is enough.
        yield from _rotation(etcd.rotation, now)
    if etcd.package is not None and etcd.in_cluster:
        yield from _update(etcd.package)
        if etcd.held_back:
            yield _no_updates(etcd.package.installed, etcd.held_back)
    for setting in etcd.ignored_settings:
        yield warn(Code.ETCD_SETTING_IGNORED, detail=setting)
    if etcd.ignored_defaults:
        yield _ignored_defaults(etcd.ignored_defaults)
    yield from etcd_space.warnings(etcd, mesh.node.name)
    if etcd.memory is not None:
        yield from _memory_warnings(etcd.memory)
    if not etcd.lost_signer and etcd.crl_next_update and etcd.crl_next_update < now:
        yield warn(Code.CRL_OLD, detail=codec.format_time(etcd.crl_next_update))


def _ignored_defaults(names: Sequence[str]) -> Problem:
    listed = names[0] + (f" and {len(names) - 1} more" if len(names) > 1 else "")
    remedy = (
        f"remove the settings from {DEFAULTS_FILE}. To keep a setting, run `systemctl edit etcd`,"
        " add it below [Service] as Environment=NAME=VALUE, and run `keel mesh etcd restart`"
    )
    found = warn(Code.ETCD_SETTING_IGNORED, subject=DEFAULTS_FILE, remedy=remedy)
    return replace(found, text=f"{DEFAULTS_FILE} sets {listed}, but keel's etcd ignores that file")


def _update(package: Versions) -> Iterator[Problem]:
    runs = f"this node runs {package.running}"
    if package.available:
        yield warn(Code.ETCD_UPDATE, detail=f"{package.available} is available, and {runs}")
    elif package.installed != package.running:
        detail = f"{package.installed} is installed, but {runs} until etcd is restarted"
        yield warn(Code.ETCD_UPDATE, detail=detail)


def _no_updates(installed: str, offered: str) -> Problem:
    """The catalog's hint applies only if `keel mesh etcd upgrade` accepts the offered version."""
    series = parse_version(offered)[:2]
    meanwhile = "Until then, add the Debian release that has this etcd to apt's sources"
    remedy = ""
    if series not in BESIDE:
        remedy = f"upgrade keel to a version that supports etcd {version_text(series)}. {meanwhile}"
    elif parse_version(installed) < BESIDE[series]:
        remedy = (
            f"upgrade each member to etcd {version_text(BESIDE[series])} or a later"
            f" {version_text(BESIDE[series][:2])} first. See etcd-no-updates in docs/trouble.md."
            f" {meanwhile}"
        )
    return warn(Code.ETCD_NO_UPDATES, subject=installed, detail=offered, remedy=remedy)


def _availability(mesh: MeshReport, etcd: EtcdReport) -> list[Problem]:
    """Find what stops the cluster or this member, or would stop it after one more failure."""
    if etcd.phase is ClusterPhase.REMOVED:
        return [warn(Code.ETCD_REMOVED)]
    warnings = list(_unit_changes(etcd))
    if not etcd.in_cluster:
        is_down = local_plan.is_failing(etcd.waiting) or _start_hangs(mesh, etcd)
        return [*warnings, _why_down(mesh, etcd)] if is_down else warnings
    if etcd.refuses_keel:
        return [*warnings, warn(Code.ETCD_AUTH)]
    if not warnings and _is_down(mesh, etcd):
        warnings.append(_why_down(mesh, etcd))
    warnings += _alarms(etcd)
    if not etcd.known.leader and (etcd.status is not None or etcd.spare_voters < 0):
        return [*warnings, _no_quorum(mesh, etcd)]
    for voter in etcd.silent_voters:
        code, name = why_silent(voter, mesh, etcd)
        if code == Code.ETCD_VOTER_SILENT and voter.key in etcd.data_copies:
            warnings.append(warn(code, subject=name, detail=COPYING, remedy=FOLLOW))
        elif code == Code.ETCD_VOTER_SILENT:
            detail = "is not serving" if etcd.role_of(voter) else "did not report its state"
            warnings.append(warn(code, subject=name, detail=detail))
    warnings += path_warnings.voters_apart(mesh, etcd)
    if etcd.voters < SAFE_VOTERS:
        detail = "it has only one voter" if etcd.voters == 1 else "it needs both of its two voters"
        remedy = AWAIT_LEARNER if len(etcd.members) > etcd.voters else ""
        warnings.append(warn(Code.ETCD_NO_FAULT_TOLERANCE, detail=detail, remedy=remedy))
    return warnings


def _unit_changes(etcd: EtcdReport) -> Iterator[Problem]:
    if local_plan.UNGUARDED in etcd.waiting:
        yield warn(Code.ETCD_UNGUARDED)
    if local_plan.UNGUARDED_NO_DROP_IN in etcd.waiting:
        remedy = (
            "run `keel mesh etcd tend` to restore keel's drop-in, then `systemctl restart etcd`"
        )
        yield warn(Code.ETCD_UNGUARDED, remedy=remedy)
    for wait in etcd.waiting:
        if wait.what == local_plan.UNIT_CHANGED:
            yield warn(Code.ETCD_UNIT_CHANGED, detail=wait.why)


def _is_down(mesh: MeshReport, etcd: EtcdReport) -> bool:
    """Whether this node's etcd is not serving, for a reason other than a lost quorum."""
    if etcd.status is None:
        return etcd.roles.get(mesh.node.key) is not Role.STARTING or _start_hangs(mesh, etcd)
    return etcd.stalled or (etcd.status.leader == 0 and etcd.known.leader != 0)


def _start_hangs(mesh: MeshReport, etcd: EtcdReport) -> bool:
    """Without a leader, or during a copy, a long first start is normal."""
    return etcd.start_overdue and bool(etcd.known.leader) and mesh.node.key not in etcd.data_copies


def has_lost_data(etcd: EtcdReport) -> bool:
    return etcd.obstacle == rule_names.ETCD_DATA_MISSING


def _diverged(etcd: EtcdReport) -> Problem:
    """The warning outlasts the recovery, until the operator has moved the saved data away."""
    place = etcd.diverged_copy or "/var/lib/keel-etcd/data.*.diverged-*"
    if etcd.obstacle != rule_names.ETCD_DATA_DIVERGED:
        return warn(Code.ETCD_DIVERGED, detail=f"keel has saved this member's data in {place}")
    detail = f"keel has stopped etcd on this node, and has saved its data in {place}"
    return warn(Code.ETCD_DIVERGED, detail=detail, reason=etcd.obstacle)


def _why_down(mesh: MeshReport, etcd: EtcdReport) -> Problem:
    if etcd.obstacle == rule_names.ETCD_DATA_DIVERGED:
        return _diverged(etcd)
    if mesh.node.key in etcd.data_copies:
        return replace(warn(Code.ETCD_STARTING, remedy=FOLLOW), text=f"etcd on this node {COPYING}")
    if etcd.stalled:
        return warn(Code.ETCD_DOWN, detail=local_plan.STALLED.why, remedy=local_plan.STALLED.remedy)
    if etcd.status is not None:
        detail = "it has no contact with the cluster's leader"
        remedy = f"run `journalctl -u etcd` to see which members are unreachable. {CHECK_FIREWALL}"
        return warn(Code.ETCD_DOWN, detail=detail, remedy=remedy)
    if local_plan.MASKED in etcd.waiting:
        remedy = "run `systemctl unmask etcd`, then `keel mesh etcd tend`"
        return warn(Code.ETCD_DOWN, detail="etcd.service is masked", remedy=remedy)
    if wait := next((wait for wait in etcd.waiting if wait.remedy), None):
        if wait.what == local_plan.A_LEADER and etcd.starting:  # usual after a power cut
            text = f"etcd on this node is starting: {wait.why}"
            return replace(warn(Code.ETCD_STARTING, remedy=wait.remedy), text=text)
        return warn(Code.ETCD_DOWN, detail=wait.why, remedy=wait.remedy, reason=etcd.obstacle)
    if etcd.start_overdue:
        detail = "its start has lasted more than ten minutes, and no copy of the data progresses"
        remedy = (
            f"run `journalctl -u etcd` to see the reason. {CHECK_FIREWALL}."
            f" {local_plan.IF_NARROW}. Otherwise run `keel mesh etcd restart`"
        )
        return warn(Code.ETCD_DOWN, detail=detail, remedy=remedy)
    if etcd.starting:
        return warn(Code.ETCD_STARTING)
    return warn(Code.ETCD_DOWN, detail=f"it does not respond on port {CLIENT_PORT}")


def _alarms(etcd: EtcdReport) -> Iterator[Problem]:
    names: dict[int, str] = {member.id: member.name for member in etcd.members}
    if etcd.status is None:  # keel stops a corrupt etcd, but the other members keep its alarm.
        named = sorted(etcd.known.corrupt - {NAMELESS})
        alarms = dict.fromkeys((member, Alarm.CORRUPT) for member in named)
    else:
        alarms = dict.fromkeys(etcd.status.alarms)
    if (NAMELESS, Alarm.CORRUPT) in alarms:
        del alarms[NAMELESS, Alarm.CORRUPT]
        alarms |= dict.fromkeys((member, Alarm.CORRUPT) for member in sorted(etcd.corrupt_ids))
        if not etcd.corrupt_ids:
            remedy = (
                "start any voters that are offline, so that keel can find the corrupt member. With"
                " only two voters, run `keel mesh etcd compare NAME` on one voter, where NAME is"
                " the other voter, and decide which data is wrong. See etcd-corrupt in"
                " docs/trouble.md"
            )
            yield warn(Code.ETCD_CORRUPT, subject="a member", remedy=remedy)
    for member, alarm in alarms:
        subject = names.get(member, f"member {id_text(member)}")
        remedy = etcd_space.remedy_if_full(etcd, subject) if alarm is Alarm.FULL else ""
        if alarm is Alarm.CORRUPT and member not in names:
            remedy = (
                "that member is no longer in the cluster. Run `keel mesh etcd tend` on the signer"
                " to clear the alarm"
            )
        yield warn(ALARMS[alarm], subject=subject, remedy=remedy)


def _no_quorum(mesh: MeshReport, etcd: EtcdReport) -> Problem:
    """No voter serves without a leader. So name only the unreachable voters, if they are enough to
    explain the lost quorum."""
    blamed = [voter for voter in etcd.silent_voters if voter.address != mesh.node.address]
    unreachable = [voter for voter in blamed if etcd.role_of(voter) is None]
    problem = "etcd is not serving on"
    if etcd.voters - len(unreachable) < etcd.quorum:
        problem = "there is no response from"
        blamed = unreachable
    detail = f"the quorum is {etcd.quorum} of {etcd.voters} voter{'' if etcd.voters == 1 else 's'}"
    names = ", ".join(voter.name for voter in blamed)
    if names:
        detail += f", and {problem} {names}"
    return warn(Code.ETCD_NO_QUORUM, detail=detail)


def why_silent(voter: ClusterMember, mesh: MeshReport, etcd: EtcdReport) -> tuple[Code, str]:
    """Return the code and subject of the warning that explains why a voter is not serving."""
    if voter.address == mesh.node.address:
        return Code.ETCD_DOWN, ""
    if voter.removed:
        return Code.ETCD_STILL_LISTED, voter.name
    if voter.key is None:
        return _unknown_member_code(mesh), voter.name
    if voter.key in mesh.node.blocked:
        return Code.MEMBER_BLOCKED, voter.name
    report = next(report for report in mesh.members if report.member.key == voter.key)
    if report.small_packets_only:
        return Code.PATH_MTU, voter.name
    if report.state is not Liveness.UP:
        return report.silence_code, voter.name
    clocks_differ = abs(report.clock_offset or timedelta()) >= clock_skew.LIMIT
    if clocks_differ and etcd.role_of(voter) is None:
        return Code.CLOCK_OFF, voter.name
    return Code.ETCD_VOTER_SILENT, voter.name


def _unknown_member_code(mesh: MeshReport) -> Code:
    """An etcd member that no roster has was added by hand. If the members' rosters differ, this
    node's roster may just be out of date."""
    return Code.ETCD_STRANGER if mesh.rosters_agree else Code.ETCD_UNKNOWN_HERE


def _membership(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Problem]:
    # The signer's record lists only members that keel added, and may be newer than this roster.
    if etcd.known.source is not Source.RECORD:
        for entry in etcd.members:
            may_be_joining = entry.learner and entry.address in mesh.node.prefix
            if not (entry.key or entry.removed or may_be_joining):
                yield warn(_unknown_member_code(mesh), subject=entry.name, detail=id_text(entry.id))
    for entry in etcd.members:
        if entry.removed:
            yield warn(Code.ETCD_STILL_LISTED, subject=entry.name)
    if etcd.disk_restored:
        yield warn(Code.RESTORED)


def _signer(etcd: EtcdReport) -> Iterator[Problem]:
    if etcd.lost_signer:
        yield _lost_signer(etcd)
    if etcd.successor is not None:
        yield warn(Code.SIGNER_MOVED, subject=etcd.successor)


def _lost_signer(etcd: EtcdReport) -> Problem:
    detail = "No member reported when its certificate expires"
    if etcd.first_expiry is not None:
        when, whose = etcd.first_expiry
        detail = f"The certificate of {whose} expires first, at {codec.format_time(when)}"
    return warn(Code.SIGNER_LOST, subject=etcd.lost_signer or "", detail=detail)


def _waiting(wait: Waiting, etcd: EtcdReport) -> Problem:
    if wait.waiting_for == OPERATOR and not wait.remedy:
        # Such a wait has its instructions in `why`.
        return warn(Code.ETCD_WAITS, subject=wait.what, detail=wait.waiting_for, remedy=wait.why)
    detail = f"{wait.waiting_for}: {wait.why}"
    remedy = wait.remedy or remedy_for(wait.why)
    if etcd.phase is ClusterPhase.WAITING and etcd.failures:  # No wait brings the certificate.
        remedy = remedy or etcd.failures[0].remedy
    return warn(Code.ETCD_WAITS, subject=wait.what, detail=detail, remedy=remedy)


def _certificates(etcd: EtcdReport, now: datetime) -> Iterator[Problem]:
    for kind, certificate in etcd.certificates:
        expiry = certificate.not_valid_after_utc
        if kind == ROOT:
            yield from _root(certificate, now)
        elif expiry - now < CERTIFICATE_SOON:
            reason = OWN_RENEWAL if _renews_locally(kind, expiry, etcd) else ""
            detail, remedy = _expiry(expiry, now), _if_root_ends(expiry, etcd)
            yield warn(
                Code.CERTIFICATE_ENDS, subject=kind, detail=detail, remedy=remedy, reason=reason
            )
    for program in etcd.programs:
        expiry = program.not_after
        if expiry - now < PROGRAM_SOON:
            code = Code.CERTIFICATE_ENDS if program.owner else Code.CREDENTIAL_ENDS
            remedy = _if_root_ends(expiry, etcd)
            yield warn(code, subject=program.name, detail=_expiry(expiry, now), remedy=remedy)


def _expiry(expiry: datetime, now: datetime) -> str:
    return f"{'expires' if expiry > now else 'expired'} at {codec.format_time(expiry)}"


def _renews_locally(kind: str, expiry: datetime, etcd: EtcdReport) -> bool:
    """Whether this node can extend the certificate with its own intermediate certificate."""
    intermediate = dict(etcd.certificates).get(INTERMEDIATE)
    if intermediate is None or kind not in (MEMBER, CLIENT):
        return False
    return expiry < intermediate.not_valid_after_utc


def _if_root_ends(expiry: datetime, etcd: EtcdReport) -> str:
    """No certificate outlives its root, so a renewal cannot extend one that expires with it."""
    return warn(Code.ROOT_ENDS).remedy if etcd.root_expiry and expiry >= etcd.root_expiry else ""


def _root(root: x509.Certificate, now: datetime) -> Iterator[Problem]:
    start = root.not_valid_before_utc
    expiry = root.not_valid_after_utc
    if start > now:
        yield warn(Code.ROOT_NOT_VALID, detail=f"is not valid before {codec.format_time(start)}")
    elif expiry <= now:
        yield warn(Code.ROOT_NOT_VALID, detail=_expiry(expiry, now))
    elif expiry - now < ROOT_SOON:
        yield warn(Code.ROOT_ENDS, detail=codec.format_time(expiry))


def _rotation(rotation: RotationSummary, now: datetime) -> Iterator[Problem]:
    """Warn about a rotation that the operator has not finished, or that a member delays."""
    since = codec.time_text(rotation.since)
    age = now - rotation.since
    if rotation.phase is phases.RotationPhase.SWITCHED:
        if age > timedelta(days=7):
            yield warn(Code.ROTATION_OPEN, detail=since)
    elif rotation.waits_for and age >= timedelta(hours=1):
        for_people = warn(Code.ROTATION_WAITS, subject=rotation.text, detail=since)
        yield replace(for_people, subject=", ".join(rotation.members))


def _effect_on_quorum(warning: Problem, mesh: MeshReport, etcd: EtcdReport) -> str:
    """Return the sentence to append to a warning that explains why a voter is not serving."""
    if not etcd.in_cluster or etcd.refuses_keel or not etcd.known.leader:
        return ""
    causes = {why_silent(voter, mesh, etcd) for voter in etcd.silent_voters}
    code = Code.ETCD_DOWN if warning.code in LOCAL_CAUSES else warning.code
    if (code, warning.subject) not in causes:
        return ""
    if code in HIDING_CAUSES:
        return ". This node cannot check whether etcd is serving on that member"
    hidden = sum(cause in HIDING_CAUSES for cause, _ in causes)
    if etcd.voters < SAFE_VOTERS or etcd.spare_voters + hidden > 0:
        return ""
    if code in (Code.ETCD_STILL_LISTED, Code.ETCD_STRANGER):
        return ". Until it is removed from etcd, the cluster has no fault tolerance"
    return ". Without this voter, the etcd cluster has no fault tolerance"


def _with_effect_on_signing(warning: Problem, mesh: MeshReport, etcd: EtcdReport) -> Problem:
    """If the signer is down or blocked, add what stops working and what continues to work."""
    if warning.subject != etcd.signer or warning.code not in (
        Code.MEMBER_DOWN,
        Code.MEMBER_BLOCKED,
    ):
        return warning
    intermediate = dict(etcd.certificates).get(INTERMEDIATE)
    has_cluster = any(role is not Role.NONE for role in etcd.roles.values())
    if mesh.cut_off or (intermediate is None and not has_cluster):
        return warning
    text = f"{warning.text}. This member is the signer"
    if warning.code == Code.MEMBER_DOWN:  # A blocked signer still works for the other members.
        text += ". While the signer is down, no node can join etcd and no certificate is revoked"
    if intermediate is not None:
        until = codec.format_time(intermediate.not_valid_after_utc)
        text += f". This node can renew its own certificates without the signer until {until}"
    return replace(warning, text=text)


def _memory_warnings(memory: Memory) -> Iterator[Problem]:
    limit = f"{memory.limit_bytes >> 20} MiB"
    if memory.killed_before is not None and memory.killed_before < KILL_SHOWN_FOR:
        yield warn(Code.ETCD_MEMORY_KILLED, detail=limit)
    if memory.used_bytes * 100 >= memory.limit_bytes * HIGH_MEMORY_PERCENT:
        yield warn(Code.ETCD_MEMORY_HIGH, detail=f"{memory.used_bytes >> 20} MiB of {limit}")
