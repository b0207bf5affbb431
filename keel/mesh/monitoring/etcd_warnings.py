"""Decides which warnings about the etcd cluster apply. Pure.

Each cause gets one warning. Its consequences are appended to that text, not warned of separately.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from cryptography import x509

from keel import codec
from keel.mesh.etcd.cluster.etcd_package import Versions
from keel.mesh.etcd.cluster.member_list import Source
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcd.errors import NAMELESS, alarm_in
from keel.mesh.etcd.ids import PEER_PORT, id_text
from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.etcd.rotation import phases
from keel.mesh.etcd.rotation.phases import RotationSummary
from keel.mesh.etcdpki.renewalpolicy import CERTIFICATE_SOON
from keel.mesh.monitoring import etcd_status
from keel.mesh.monitoring.etcd_status import ClusterPhase, EtcdReport, Role
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.status import MeshReport
from keel.mesh.monitoring.warning_catalog import ALARMS, StatusWarning, of_failure, warn
from keel.mesh.node import clock_skew
from keel.outcome import Waiting
from keel.ports.etcd import Alarm
from keel.record_types import replace
from keel.spec.model import Spec
from keel.types import Mode

SAFE_VOTERS = 3  # fewer tolerate no failure, however healthy they are
LOCAL_CAUSES = frozenset({"etcd-down", "etcd-starting", "etcd-unguarded", "etcd-unit-changed"})
"""The warnings that explain why the local etcd does not serve."""
HIDING_CAUSES = frozenset({"member-blocked", "clock-off", "etcd-unknown-here"})
"""These hide a voter from this node alone: it may well be serving."""
NEED_A_ROOT = frozenset({"etcd-down", "etcd-no-quorum", "etcd-voter-silent"})
"""An expired root causes these warnings, and only a new root clears them."""
PROGRAM_SOON = timedelta(days=30)
"""Time enough to carry a new certificate to the machine where it is used."""
ROOT_SOON = timedelta(days=730)
"""A rotation takes minutes, but may wait long for a member that is away."""
BLOCKED_SIGNER = (
    "`keel mesh trust add --root {subject}` lets it in again; only if it is gone for good: `keel"
    " mesh remove --lost {subject} --confirm {subject}` on more than half of the members"
)
DAMAGED = (
    "`journalctl -u etcd` says why; if its data is damaged, `keel mesh etcd recover --replace`:"
    " docs/trouble.md has etcd's words for it"
)
UNRENEWED = (
    "nobody can renew it: docs/trouble.md says under signer-lost what to do before that date"
)


def add_to(
    mesh_warnings: Iterable[StatusWarning],
    spec: Spec,
    mesh: MeshReport,
    etcd: EtcdReport,
    now: datetime,
) -> tuple[StatusWarning, ...]:
    """The mesh's warnings and then etcd's, each with its consequences for the cluster."""
    warnings, mode = list(mesh_warnings), spec.installation.mode
    if etcd.in_cluster and mode is not Mode.CLOUD_ADVANCED:
        warnings.append(warn("mode-kept", subject=etcd.phase.value, detail=mode.value))
    warnings += _etcd_warnings(mesh, etcd, now)
    warnings = [replace(w, text=w.text + _effect_on_quorum(w, mesh, etcd)) for w in warnings]
    return tuple(_with_effect_on_signing(warning, mesh, etcd) for warning in warnings)


def _etcd_warnings(mesh: MeshReport, etcd: EtcdReport, now: datetime) -> Iterator[StatusWarning]:
    causes = [*_availability(mesh, etcd), *_membership(mesh, etcd), *_signer(etcd)]
    if (root_expiry := _root_expiry(etcd)) and root_expiry <= now:
        remedy = _replace_root(etcd, now)
        causes = [replace(w, remedy=remedy) if w.code in NEED_A_ROOT else w for w in causes]
    yield from causes
    if not causes and not (etcd.in_cluster and etcd.silent_voters):  # else those explain the waits
        failed = {failure.text for failure in etcd.failures}
        yield from (_waiting(wait) for wait in etcd.waiting if wait.why not in failed)
    for failure in etcd.failures:
        if not any(cause.code in LOCAL_CAUSES and failure.text in cause.text for cause in causes):
            yield of_failure(failure)
    yield from _certificates(etcd, now)
    if etcd.rotation is not None:
        yield from _rotation(etcd.rotation, now)
    if etcd.package is not None and etcd.in_cluster:
        yield from _update(etcd.package)
    for setting in etcd.ignored_settings:
        yield warn("etcd-setting-ignored", detail=setting)
    if not etcd.lost_signer and etcd.crl_next_update and etcd.crl_next_update < now:
        yield warn("crl-old", detail=codec.format_time(etcd.crl_next_update))


def _update(package: Versions) -> Iterator[StatusWarning]:
    runs = f"this node runs {package.running}"
    if package.available:
        yield warn("etcd-update", detail=f"{package.available} is available, and {runs}")
    elif package.installed != package.running:
        detail = f"{package.installed} is installed, but {runs} until etcd is restarted"
        yield warn("etcd-update", detail=detail)


def _availability(mesh: MeshReport, etcd: EtcdReport) -> list[StatusWarning]:
    """What keeps the cluster or this member from serving, or would after one more failure."""
    if etcd.phase is ClusterPhase.REMOVED:
        return [warn("etcd-removed")]
    warnings = list(_unit_changes(etcd))
    if not etcd.in_cluster:
        return warnings
    if etcd.refuses_keel:
        return [*warnings, warn("etcd-auth")]
    if not warnings and _is_down(mesh, etcd):
        warnings.append(_why_down(etcd))
    warnings += _alarms(etcd)
    needed = f"{etcd.quorum} of {etcd.voters} voters are needed"
    if not etcd.known.leader and (etcd.status is not None or etcd.spare_voters < 0):
        return [*warnings, _no_quorum(mesh, etcd, needed)]
    causes = [_why_silent(voter, mesh, etcd) for voter in etcd.silent_voters]
    warnings += [warn(code, subject=name) for code, name in causes if code == "etcd-voter-silent"]
    if etcd.voters < SAFE_VOTERS:
        detail = f"{needed} and no more are healthy"
        warnings.append(warn("etcd-no-fault-tolerance", detail=detail))
    return warnings


def _unit_changes(etcd: EtcdReport) -> Iterator[StatusWarning]:
    if local_plan.UNGUARDED in etcd.waiting:
        yield warn("etcd-unguarded")
    if local_plan.UNGUARDED_NO_DROP_IN in etcd.waiting:  # a restart needs the drop-in back first
        yield warn("etcd-unguarded", remedy="`keel mesh etcd tend`, then `systemctl restart etcd`")
    for wait in etcd.waiting:
        if wait.what == local_plan.UNIT_CHANGED:
            yield warn("etcd-unit-changed", detail=wait.why)


def _is_down(mesh: MeshReport, etcd: EtcdReport) -> bool:
    """Whether the local etcd does not serve, for another reason than a lost quorum."""
    if etcd.status is None:
        return etcd.roles.get(mesh.node.key) is not Role.STARTING
    return etcd.status.leader == 0 and etcd.known.leader != 0


def _why_down(etcd: EtcdReport) -> StatusWarning:
    detail, remedy = "no answer on [::1]:2379", ""
    if etcd.status is not None:
        detail = "it hears no leader, and the cluster has one"
        remedy = (
            "`journalctl -u etcd` names whom it does not reach; a firewall here may shut TCP port"
            f" {PEER_PORT} on the overlay"
        )
    elif local_plan.MASKED in etcd.waiting:
        detail = "its unit is masked, and keel takes no operator's mask off"
        remedy = "`systemctl unmask etcd`, then `keel mesh etcd tend`"
    elif local_plan.CRASHING in etcd.waiting:
        detail, remedy = "it ends whenever it is started", DAMAGED
    elif wait := next((wait for wait in etcd.waiting if wait.remedy), None):
        detail, remedy = wait.why, wait.remedy
    elif etcd.starting:
        return warn("etcd-starting")
    return warn("etcd-down", detail=detail, remedy=remedy)


def _alarms(etcd: EtcdReport) -> Iterator[StatusWarning]:
    names: dict[int, str] = {member.id: member.name for member in etcd.members}
    alarms = dict.fromkeys(filter(None, map(alarm_in, etcd.status.errors if etcd.status else ())))
    if etcd.status is None:  # keel stops a corrupt etcd; the other members still have its alarm
        named = sorted(etcd.known.corrupt - {NAMELESS})
        alarms = dict.fromkeys((member, Alarm.CORRUPT) for member in named)
    if (NAMELESS, Alarm.CORRUPT) in alarms:
        del alarms[NAMELESS, Alarm.CORRUPT]
        alarms |= dict.fromkeys((member, Alarm.CORRUPT) for member in sorted(etcd.corrupt_ids))
        if not etcd.corrupt_ids:
            remedy = (
                "bring silent voters back; with two voters you decide whose is wrong: `keel mesh"
                " etcd compare NAME` shows what differs, and docs/trouble.md what to do then"
            )
            yield warn("etcd-corrupt", subject="a member", remedy=remedy)
    for member, alarm in alarms:
        subject = names.get(member, f"member {id_text(member)}")
        remedy = "" if member in names else "it is gone: the signer's `keel mesh etcd tend` ends it"
        yield warn(ALARMS[alarm], subject=subject, remedy=remedy)


def _no_quorum(mesh: MeshReport, etcd: EtcdReport, needed: str) -> StatusWarning:
    """Without a leader no voter serves, so blame only the unreachable ones if they explain it."""
    blamed = [voter for voter in etcd.silent_voters if voter.address != mesh.node.address]
    unreachable = [voter for voter in blamed if etcd.role_of(voter) is None]
    how, remedy = "not serving", ""
    if etcd.voters - len(unreachable) < etcd.quorum:
        how, blamed = "silent", unreachable
    if mesh.cut_off:
        remedy = "the others may still serve: see `keel mesh status` on another member"
    elif all(_why_silent(voter, mesh, etcd)[0] == "etcd-voter-silent" for voter in blamed):
        remedy = (
            "their nodes answer on the mesh: `keel mesh etcd status` on each of them; or a firewall"
            f" shuts TCP port {PEER_PORT} on the overlay"
        )
    names = ", ".join(voter.name for voter in blamed) or "<none>"
    return warn("etcd-no-quorum", detail=f"{needed}; {how}: {names}", remedy=remedy)


def _why_silent(voter: ClusterMember, mesh: MeshReport, etcd: EtcdReport) -> tuple[str, str]:
    """Code and subject of the warning that explains this voter's silence."""
    if voter.address == mesh.node.address:
        return "etcd-down", ""
    if voter.removed:
        return "etcd-still-listed", voter.name
    if voter.key is None:
        return _unknown_member_code(mesh), voter.name
    if voter.key in mesh.node.blocked:
        return "member-blocked", voter.name
    report = next(report for report in mesh.members if report.member.key == voter.key)
    if report.small_packets_only:
        return "path-mtu", voter.name
    if report.state is not Liveness.UP:
        return f"member-{report.state.value}", voter.name
    if etcd.role_of(voter) is None and abs(report.clock_offset or timedelta()) >= clock_skew.LIMIT:
        return "clock-off", voter.name
    return "etcd-voter-silent", voter.name


def _unknown_member_code(mesh: MeshReport) -> str:
    """If no other member knows it either, it was added by hand; else this roster may be old."""
    return "etcd-stranger" if mesh.rosters_agree else "etcd-unknown-here"


def _membership(mesh: MeshReport, etcd: EtcdReport) -> Iterator[StatusWarning]:
    # The signer's record lists only members that keel added, and may be newer than this roster.
    if etcd.known.source is not Source.RECORD:
        for entry in etcd.members:
            may_be_joining = entry.learner and entry.address in mesh.node.prefix
            if not (entry.key or entry.removed or may_be_joining):
                yield warn(_unknown_member_code(mesh), subject=entry.name, detail=id_text(entry.id))
    for entry in etcd.members:
        if entry.removed:
            yield warn("etcd-still-listed", subject=entry.name)
    if etcd.disk_restored:
        yield warn("restored")


def _signer(etcd: EtcdReport) -> Iterator[StatusWarning]:
    if etcd.lost_signer:
        detail = "when the first one ends no member says just now"
        if etcd.first_expiry is not None:
            when, whose = etcd.first_expiry
            detail = f"the first one ends {codec.format_time(when)}, that of {whose}"
        yield warn("signer-lost", subject=etcd.lost_signer, detail=detail)
    if etcd.root_unexported:
        yield warn("signer-unexported")
    if etcd.successor is not None:
        yield warn("signer-moved", subject=etcd.successor)


def _waiting(wait: Waiting) -> StatusWarning:
    if wait.waiting_for != etcd_status.OPERATOR:
        return warn("etcd-waits", subject=wait.what, detail=wait.waiting_for)
    detail = f"{wait.waiting_for}: {wait.why}" if wait.remedy else wait.waiting_for
    return warn("etcd-waits", subject=wait.what, detail=detail, remedy=wait.remedy or wait.why)


def _certificates(etcd: EtcdReport, now: datetime) -> Iterator[StatusWarning]:
    for kind, certificate in etcd.certificates:
        expiry = certificate.not_valid_after_utc
        if kind == etcd_status.ROOT:
            yield from _root(certificate, etcd, now)
        elif expiry - now < CERTIFICATE_SOON:
            ends = codec.format_time(expiry)
            remedy = UNRENEWED if etcd.lost_signer else _unless_renewable(expiry, etcd, now)
            yield warn("certificate-ends", subject=kind, detail=ends, remedy=remedy)
    for program in etcd.programs:
        if program.not_after - now < PROGRAM_SOON:
            code = "certificate-ends" if program.owner else "credential-ends"
            ends = codec.format_time(program.not_after)
            remedy = _unless_renewable(program.not_after, etcd, now)
            yield warn(code, subject=program.name, detail=ends, remedy=remedy)


def _root_expiry(etcd: EtcdReport) -> datetime | None:
    """When the last of the trusted roots expires."""
    roots = (certificate for kind, certificate in etcd.certificates if kind == etcd_status.ROOT)
    return max((root.not_valid_after_utc for root in roots), default=None)


def _unless_renewable(expiry: datetime, etcd: EtcdReport, now: datetime) -> str:
    """No certificate outlives its root, so a renewal cannot extend one that expires with it."""
    root_expiry = _root_expiry(etcd)
    return _replace_root(etcd, now) if root_expiry and expiry >= root_expiry else ""


def _replace_root(etcd: EtcdReport, now: datetime) -> str:
    """The remedy for a root that expires soon, or has expired."""
    if (expiry := _root_expiry(etcd)) and expiry > now:
        return warn("root-ends").remedy
    return warn("root-not-valid", subject=etcd.signer or "NODE").remedy


def _root(root: x509.Certificate, etcd: EtcdReport, now: datetime) -> Iterator[StatusWarning]:
    """Nothing renews a root, so one that was made under a wrong clock stays wrong."""
    start, end = root.not_valid_before_utc, root.not_valid_after_utc
    replace_now = warn("root-not-valid", subject=etcd.signer or "NODE").remedy
    if start > now:
        remedy = (
            "first `keel mesh doctor`: if this node's clock is behind, correct it; otherwise the"
            f" root was made while a clock was ahead, and {replace_now}"
        )
        detail = f"begins {codec.format_time(start)} only"
        yield warn("root-not-valid", detail=detail, remedy=remedy)
    elif end <= now:
        yield warn("root-not-valid", detail=f"ended {codec.format_time(end)}", remedy=replace_now)
    elif end - now < ROOT_SOON:
        yield warn("root-ends", detail=codec.format_time(end))


def _rotation(rotation: RotationSummary, now: datetime) -> Iterator[StatusWarning]:
    """Warn of a rotation that the operator forgot to finish, or that a member holds up."""
    since, age = codec.time_text(rotation.since), now - rotation.since
    if rotation.phase is phases.RotationPhase.SWITCHED:
        if age > timedelta(days=7):
            yield warn("rotation-open", detail=since)
    elif rotation.waits_for and age >= timedelta(hours=1):
        yield warn("rotation-waits", subject=", ".join(rotation.waits_for), detail=since)


def _effect_on_quorum(warning: StatusWarning, mesh: MeshReport, etcd: EtcdReport) -> str:
    """The text to append if the warning explains a voter's silence."""
    if not etcd.in_cluster or etcd.refuses_keel or not etcd.known.leader:
        return ""
    causes = {_why_silent(voter, mesh, etcd) for voter in etcd.silent_voters}
    code = "etcd-down" if warning.code in LOCAL_CAUSES else warning.code
    if (code, warning.subject) not in causes:
        return ""
    if code in HIDING_CAUSES:
        return "; whether its etcd serves cannot be seen from here"
    hidden = sum(cause in HIDING_CAUSES for cause, _ in causes)
    if etcd.voters < SAFE_VOTERS or etcd.spare_voters + hidden > 0:
        return ""
    if code in ("etcd-still-listed", "etcd-stranger"):
        return "; while it is listed the cluster has no fault tolerance"
    return "; without it the cluster has no fault tolerance"


def _with_effect_on_signing(
    warning: StatusWarning, mesh: MeshReport, etcd: EtcdReport
) -> StatusWarning:
    """If the signer is down or blocked, add what waits for it and how long the rest works."""
    if warning.subject != etcd.signer or warning.code not in ("member-down", "member-blocked"):
        return warning
    if warning.code == "member-blocked":
        warning = replace(warning, remedy=BLOCKED_SIGNER.format(subject=warning.subject))
    own = dict(etcd.certificates).get(etcd_status.INTERMEDIATE)
    if mesh.cut_off or (own is None and all(role is Role.NONE for role in etcd.roles.values())):
        return warning
    text = (
        f"{warning.text}; it is the signer: until it is back nobody comes into the cluster, and no"
        " certificate is revoked"
    )
    if own is not None:
        text += f"; this node renews its own until {codec.format_time(own.not_valid_after_utc)}"
        text += "; if it is gone for good, `keel mesh etcd signer replace` here"
    return replace(warning, text=text)
