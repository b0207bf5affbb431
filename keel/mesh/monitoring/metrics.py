"""The Prometheus gauges of a status. Pure. Labels are bounded: no serials, no addresses."""

from collections import Counter
from collections.abc import Iterator

from keel import VERSION
from keel.mesh.monitoring.alert_watch import Gauge, gauge
from keel.mesh.monitoring.etcd_status import ClusterPhase, EtcdReport
from keel.mesh.monitoring.liveness import Liveness
from keel.mesh.monitoring.status import MeshReport


def gauges(mesh: MeshReport, etcd: EtcdReport) -> Iterator[Gauge]:
    yield gauge("keel_build_info", "The version of keel.", 1, version=VERSION)
    states = Counter(report.state for report in mesh.members)
    for state in Liveness:
        text = "Other members by state."
        yield gauge("keel_mesh_members", text, states[state], state=state.value)
    for phase in ClusterPhase:
        text = "How far this node is with etcd."
        yield gauge("keel_etcd_phase", text, etcd.phase is phase, phase=phase.value)
    if etcd.members:
        text, learners = "Members that etcd lists.", len(etcd.members) - etcd.voters
        yield gauge("keel_etcd_members", text, etcd.voters, role="voter")
        yield gauge("keel_etcd_members", text, learners, role="learner")
        yield gauge("keel_etcd_quorum", "Voters that writes need.", etcd.quorum)
        text = "Voters that may fail still."
        yield gauge("keel_etcd_fault_tolerance", text, max(0, etcd.spare_voters))
    ends = {kind: certificate.not_valid_after_utc for kind, certificate in etcd.certificates}
    if etcd.programs:
        ends["program"] = min(program.not_after for program in etcd.programs)
    for kind, end in ends.items():
        name = "keel_etcd_certificate_not_after_timestamp_seconds"
        yield gauge(name, "When a certificate of this node ends.", end.timestamp(), kind=kind)
    if etcd.rotation is not None:  # on the signer, while one is open
        name = "keel_etcd_rotation_since_timestamp_seconds"
        text = "When this phase of a rotation began."
        since, waits_for = etcd.rotation.since.timestamp(), len(etcd.rotation.waits_for)
        yield gauge(name, text, since, phase=etcd.rotation.phase.value)
        text = "Members that an open rotation waits for."
        yield gauge("keel_etcd_rotation_waits_for_members", text, waits_for)
    if etcd.crl_next_update is not None:
        name, text = "keel_crl_next_update_timestamp_seconds", "By when the CRL should be replaced."
        yield gauge("keel_crl_number", "The number of the CRL in use.", etcd.crl_number)
        yield gauge(name, text, etcd.crl_next_update.timestamp())
