"""Converts a status to Prometheus gauges. Pure.

No label contains a serial number or an address, so the number of time series stays bounded.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from keel import VERSION
from keel.mesh.etcd.rotation.phases import OPERATOR
from keel.mesh.monitoring.alerting.textfile import Gauge, gauge
from keel.mesh.monitoring.deciding import service_status
from keel.mesh.monitoring.deciding.check_results import CheckResult, CheckState
from keel.mesh.monitoring.deciding.etcd_report import ClusterPhase, EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport, fault_tolerance
from keel.mesh.reach.messages import PathKind


def check_gauges(results: Iterable[CheckResult]) -> Iterator[Gauge]:
    text = "The state of a check: 0 for ok, 1 for warning, 2 for critical, 3 for unknown."
    for result in results:
        number = list(CheckState).index(result.state)
        yield gauge("keel_check_state", text, number, check=result.name)


def gauges(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Gauge]:
    yield gauge("keel_build_info", "The version of keel.", 1, version=VERSION)
    states = Counter(report.state for report in mesh.members)
    for state in Liveness:
        text = "The number of other members in each state."
        yield gauge("keel_mesh_members", text, states[state], state=state.value)
    paths = Counter(mesh.link_to(report.member).kind.value for report in mesh.members)
    for path in PathKind:
        text = "The number of other members to which this node has each kind of path."
        yield gauge("keel_mesh_paths", text, paths[path.value], path=path.value)
    for service in service_status.rows(mesh):
        if service.healthy is not None:
            text = "The number of a service's instances that this node can use."
            yield gauge("keel_service_healthy", text, service.healthy, service=service.name)
        text = "The number of members that declare a service."
        yield gauge("keel_service_declared", text, service.declared, service=service.name)
    for phase in ClusterPhase:
        text = "1 for this node's current phase in the etcd cluster, otherwise 0."
        yield gauge("keel_etcd_phase", text, etcd.phase is phase, phase=phase.value)
    if etcd.members:
        learners = len(etcd.members) - etcd.voters
        text = "The number of etcd members in each role."
        yield gauge("keel_etcd_members", text, etcd.voters, role="voter")
        yield gauge("keel_etcd_members", text, learners, role="learner")
        yield gauge("keel_etcd_quorum", "The number of voters that a write needs.", etcd.quorum)
        text = "The number of members, voters or relays, that can still fail before writes stop."
        yield gauge("keel_etcd_fault_tolerance", text, fault_tolerance(mesh, etcd).failures)
    expiries = {kind: certificate.not_valid_after_utc for kind, certificate in etcd.certificates}
    if etcd.programs:
        expiries["program"] = min(program.not_after for program in etcd.programs)
    for kind, expiry in expiries.items():
        name = "keel_etcd_certificate_not_after_timestamp_seconds"
        yield gauge(name, "When a certificate of this node expires.", expiry.timestamp(), kind=kind)
    if etcd.rotation is not None:
        name = "keel_etcd_rotation_since_timestamp_seconds"
        text = "When the current phase of the root rotation began."
        yield gauge(name, text, etcd.rotation.since.timestamp(), phase=etcd.rotation.phase.value)
        text = "The number of members that the root rotation is waiting for."
        count = sum(awaited != OPERATOR for awaited in etcd.rotation.members)
        yield gauge("keel_etcd_rotation_waits_for_members", text, count)
        text = "1 for each member that the root rotation is waiting for."
        names = {member.display for member in mesh.node.view.members}
        for awaited in sorted(names.intersection(etcd.rotation.members)):
            yield gauge("keel_etcd_rotation_blocked_by", text, 1, member=awaited)
    if etcd.crl_next_update is not None:
        text = "The sequence number of the certificate revocation list in use."
        yield gauge("keel_crl_number", text, etcd.crl_number)
        name = "keel_crl_next_update_timestamp_seconds"
        text = "When the next certificate revocation list is due."
        yield gauge(name, text, etcd.crl_next_update.timestamp())
