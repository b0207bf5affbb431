"""Checks the options `etcd.election_ms` and `etcd.ipv4_loopback`. Defaults need no check."""

import math
from collections.abc import Iterator, Mapping

from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.etcd.cluster import election_timeout
from keel.mesh.etcd.cluster.election_timeout import Timeout
from keel.mesh.etcd.local import ipv4_loopback
from keel.mesh.etcdconf.env_file import HEARTBEAT_MS, IPV4_LISTENER
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.problems.catalog import finding, warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.spec.model import DEFAULT_ELECTION_MS, Spec

ROUND_TRIPS = 10  # etcd's documentation asks for this many in an election timeout.
CHANGE_SECONDS = 15 * 60
"""The timeouts may differ for this long after a start of etcd, while the operator changes them."""


def election(host: Host, mesh: MeshReport, etcd: EtcdReport) -> Check | None:
    """Compare the running timeouts. A member that does not respond is left out."""
    own = election_timeout.own(host)
    if own is None:
        return None
    keys = {member.key for member in etcd.members}
    others = [report for report in mesh.members if report.member.key in keys]
    up = [report.member for report in others if report.state is Liveness.UP]
    answers = election_timeout.ask(host, mesh.node, up)
    timeouts = {mesh.node.name: own} | {member.display: answers[member] for member in answers}
    if all(timeout.election_ms == DEFAULT_ELECTION_MS for timeout in timeouts.values()):
        return None
    round_trips = {report.member.display: report.round_trip_seconds or 0.0 for report in others}
    findings = (*_too_short(own.election_ms, round_trips), *_different(timeouts))
    if findings:
        return Check(Topic.ELECTION, SEE_BELOW, findings)
    if _differ(timeouts) or len(answers) < len(others):
        return Check(Topic.ELECTION, _listed(timeouts), is_known=False)
    return Check(Topic.ELECTION, f"{own.election_ms} ms on every member")


def _too_short(election_ms: int, round_trips: Mapping[str, float]) -> Iterator[Problem]:
    """The default is the largest value, so it is never too short."""
    seconds, name = max(((time, name) for name, time in round_trips.items()), default=(0.0, ""))
    heartbeats = math.ceil(ROUND_TRIPS * seconds * 1000 / HEARTBEAT_MS)
    advised = min(heartbeats * HEARTBEAT_MS, DEFAULT_ELECTION_MS)
    if election_ms < min(ROUND_TRIPS * seconds * 1000, DEFAULT_ELECTION_MS):
        yield finding(
            Code.ELECTION_SHORT,
            f"the round trip to {name} takes {seconds * 1000:.0f} ms",
            subject=str(election_ms),
            detail=str(advised),
        )


def _different(timeouts: Mapping[str, Timeout]) -> Iterator[Problem]:
    ages = [timeout.age_seconds for timeout in timeouts.values() if timeout.age_seconds is not None]
    if _differ(timeouts) and all(age >= CHANGE_SECONDS for age in ages):
        yield finding(Code.ELECTION_DIFFERS, _listed(timeouts))


def _differ(timeouts: Mapping[str, Timeout]) -> bool:
    return len({timeout.election_ms for timeout in timeouts.values()}) > 1


def _listed(timeouts: Mapping[str, Timeout]) -> str:
    return ", ".join(f"{timeouts[name].election_ms} ms on {name}" for name in sorted(timeouts))


def loopback(host: Host, spec: Spec) -> Check:
    """For a member whose spec has `etcd.ipv4_loopback: on`."""
    if not host.units.state(ETCD_UNIT).main_pid:  # The status reports that problem.
        return Check(Topic.IPV4_LOOPBACK, "etcd is not running", is_known=False)
    if ipv4_loopback.is_loaded(host):
        return Check(Topic.IPV4_LOOPBACK, f"etcd was started with {IPV4_LISTENER}")
    if program := ipv4_loopback.competitor(host, spec):
        found = finding(
            Code.ETCD_PORT_TAKEN,
            f"{program} uses that port",
            text=warn(Code.ETCD_IPV4_OFF, subject=IPV4_LISTENER).text,
            remedy=ipv4_loopback.FREE_THE_PORT,
        )
    else:
        found = finding(
            Code.ETCD_IPV4_OFF,
            "the port is free, and etcd was not started with that address",
            subject=IPV4_LISTENER,
        )
    return Check(Topic.IPV4_LOOPBACK, SEE_BELOW, (found,))
