"""Collects the status of this node and the other members. Writes only the liveness samples."""

from collections.abc import Collection
from datetime import timedelta
from functools import cache, partial

from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.exchange import HelloAnswer
from keel.mesh.channel.messages import Answered
from keel.mesh.etcdstate import Failures
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding import liveness
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.observing import (
    checks,
    etcd_status,
    liveness_file,
    local_status,
    own_services,
    recovery_status,
    service_reports,
)
from keel.mesh.monitoring.observing.member_health import Survey
from keel.mesh.node import (
    clock_skew,
    last_pass,
    self_record,
    store,
    units,
)
from keel.mesh.node.removed import refusal
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book, host_names, last_paths, path_status
from keel.mesh.reach.current_paths import load_findings
from keel.mesh.wireguard.wg_config import find_peer
from keel.ports import Host, Meanwhile, WgDevice
from keel.results.errors import KeelError, PeerError
from keel.spec.model import Spec
from keel.values.record_types import replace

SILENT_PING_SECONDS = 1.5
"""The timeout for a member whose packets have stopped. It covers a handshake on a slow link."""

Pings = dict[Member, Answered[HelloAnswer] | KeelError]


def collect_all(state: State, failures: Failures | None = None) -> tuple[MeshReport, EtcdReport]:
    """Collect the status of the mesh and of etcd."""
    # The query runs once, during the ping, so that the two timeouts overlap.
    query_etcd = cache(partial(etcd_status.ask_local, state.host))
    mesh = collect(state.host, state.spec, state, meanwhile=query_etcd)
    etcd = etcd_status.collect(state, mesh.etcd_roles, query_etcd(), mesh.units.etcd, failures)
    return mesh, _without_outdated_alert_failure(state.host, mesh, etcd)


def _without_outdated_alert_failure(host: Host, mesh: MeshReport, etcd: EtcdReport) -> EtcdReport:
    """Leave out a failure to send alerts that is over, or that a past network outage explains.

    The stored failure would otherwise be shown for two more passes (alerting.notify).
    """
    others = etcd.failures_except_delivery
    if others == etcd.failures or not host.files.exists(host.paths.delivery_excused):
        return etcd
    is_connected = all(report.state is liveness.Liveness.UP for report in mesh.members)
    return replace(etcd, failures=others) if is_connected else etcd


def collect(
    host: Host, spec: Spec, state: State | None = None, meanwhile: Meanwhile | None = None
) -> MeshReport:
    """Ping all members in parallel, and read the interface's counters before and after."""
    state = state or State(host)
    node = state.node
    before = host.wireguard.show(spec.network.wireguard.interface)
    started = host.clock.now()
    answers, survey, device = _survey(host, node, before, meanwhile)
    surveyed = host.clock.now()
    # A second ping can cost another timeout, so it goes only to members whose packets arrive.
    responded = broadcast.answered(answers)
    suspects = [m for m in answers if m not in responded and _was_heard(m, before, device)]
    second = broadcast.ping_again(host, node, suspects)
    answers.update(second.answers)
    small = second.small_only  # The members that respond to small pings, but not to full-size ones.
    ended = host.clock.now()
    samples = liveness_file.update(host, device, answers).peers
    now = host.clock.monotonic()
    responding = [member.key for member in (*broadcast.answered(answers), *small)]
    lost_paths = last_paths.unreachable(host, node, responding)
    book = address_book.load(host) if len(responding) < len(answers) else address_book.AddressBook()

    def report_on(member: Member) -> MemberReport:
        answer = answers.get(member)
        until = ended if member in suspects else surveyed
        peer = find_peer(device, member.wireguard)
        remote_time = broadcast.time_answered(answer)
        sample = samples.get(member.wireguard or "")
        silence = liveness.silent_seconds(sample, now=now)
        round_trip = host.channel.round_trip_seconds(member.address) if remote_time else None
        return MemberReport(
            member=member,
            state=liveness.judge(sample, now=now, answered=remote_time is not None),
            peer=peer,
            silent_seconds=silence,
            silent_at_most=silence if remote_time else liveness.silent_at_most(sample, now=now),
            clock_offset=clock_skew.ahead_by(remote_time, started, until) if remote_time else None,
            heard=_was_heard(member, before, device),
            shut=isinstance(answer, PeerError) and answer.shut,
            round_trip_seconds=round_trip,
            lost_path=lost_paths.get(member.key),
            heard_at=book.of(member.key).heard_at,
            critical=survey.critical.get(member, ()),
            refused=survey.refused.get(member, ()),
        )

    reports = [report_on(m) for m in sorted(store.others(node), key=lambda m: m.display)]
    hellos = {member.key: hello for member, hello in rpc.bodies({**answers, **small}).items()}
    tend_overdue = {key: hello.tend_silent_seconds for key, hello in hellos.items()}
    if self_record.is_capable(host, spec):
        tend_overdue[node.key] = last_pass.silent_seconds(host)
    digests = {hello.digest for hello in hellos.values()}
    down = {report.member.key for report in reports if report.state is liveness.Liveness.DOWN}
    change = store.load_pending_change(host)
    recovery, recovery_gap, no_key_outside = recovery_status.summarize(state)
    topology = path_status.topology(host, node, device, survey.paths, down)
    silent = [report.member.key for report in reports if report.member.key not in hellos]
    own_units = units.inspect_units(host)
    can_serve = own_units.listens and device is not None and node.address in device.addresses
    services = service_reports.seen(host, node)
    return MeshReport(
        checks=checks.current(host),
        services=services,
        service_units=service_reports.units(host, spec, node, services),
        recovery=recovery,
        node=node,
        device=device,
        members=tuple(replace(r, small_packets_only=r.member in small) for r in reports),
        topology=topology,
        sites=path_status.find_sites(host, node, topology, silent),
        tcp_bound=host.machine.tcp_bound_now(),
        pending_change=change,
        etcd_roles={key: hello.etcd for key, hello in hellos.items()},
        units=own_units,
        failing_services=own_services.faults(host, node, own_units) if can_serve else {},
        local=local_status.collect(
            host, spec, node, recovery_gap, no_key_outside, has_interface=device is not None
        ),
        removed=refusal(host) if node.is_removed else None,
        tend_silent_since={
            key: ended - timedelta(seconds=age)
            for key, age in tend_overdue.items()
            if age is not None
        },
        failed_lookups=host_names.failures(host, spec, node) if silent else {},
        rosters_agree=len(hellos) == len(reports) and digests == {roster.digest(node.roster)},
    )


def _survey(
    host: Host, node: Node, before: WgDevice | None, meanwhile: Meanwhile | None
) -> tuple[Pings, Survey, WgDevice | None]:
    """Ping the members and ask for their health, all at once. Also return the interface afterwards.

    A member whose packets have stopped gets a short timeout. If a packet arrives from that member
    in this time, it may just have returned, and is asked again with the full timeout.
    """
    pings: Pings = {}
    survey = Survey(host, node)

    def ask(members: Collection[Member], seconds: float, during: Meanwhile | None = None) -> None:
        ask_health = partial(survey.ask, members, seconds, during)
        pings.update(
            broadcast.ping(
                host, node, members, full=True, timeout_seconds=seconds, meanwhile=ask_health
            )
        )

    def read_again() -> WgDevice | None:
        return replace(before, peers=host.wireguard.peers(before.name)) if before else None

    silent = _silent_members(host, node, before)
    rest = [member for member in store.others(node) if member not in silent]
    ask(silent, SILENT_PING_SECONDS, partial(ask, rest, rpc.PING_SECONDS, meanwhile))
    after = read_again()
    responded = broadcast.answered(pings)
    if returned := [m for m in silent if m not in responded and _was_heard(m, before, after)]:
        ask(returned, rpc.PING_SECONDS)
        after = read_again()
    return pings, survey, after


def absent_members(host: Host, spec: Spec, node: Node) -> list[Member]:
    """Return the members whose packets have stopped, and that a short ping does not wake."""
    before = host.wireguard.show(spec.network.wireguard.interface)
    if not (silent := _silent_members(host, node, before)):
        return []
    pings = broadcast.ping(host, node, silent, timeout_seconds=SILENT_PING_SECONDS)
    responded = broadcast.answered(pings)
    after = host.wireguard.show(spec.network.wireguard.interface)
    return [m for m in silent if m not in responded and not _was_heard(m, before, after)]


def _silent_members(host: Host, node: Node, device: WgDevice | None) -> list[Member]:
    """Return the members from which the path finder or the liveness samples show no packets."""
    if node.key in node.view.removed:
        return list(store.others(node))  # They have closed their tunnels.
    now = host.clock.monotonic()
    samples = liveness.take(liveness_file.load(host), device, now=now).peers
    findings = load_findings(host)
    silent = {
        key
        for key, sample in samples.items()
        if findings.silent.get(key) == sample.received_bytes
        or (liveness.silent_seconds(sample, now=now) or 0) >= liveness.DOWN_SECONDS
    }
    return [member for member in store.others(node) if member.wireguard in silent]


def _was_heard(member: Member, before: WgDevice | None, after: WgDevice | None) -> bool:
    earlier = find_peer(before, member.wireguard)
    later = find_peer(after, member.wireguard)
    return later is not None and later.received_bytes > (earlier.received_bytes if earlier else 0)
