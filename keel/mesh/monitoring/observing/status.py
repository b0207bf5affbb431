"""Collects the status of this node and the other members. Writes only the liveness samples."""

from collections.abc import Collection, Iterator
from datetime import timedelta
from functools import cache, partial
from pathlib import Path

from keel import codec
from keel.errors import KeelError, PeerError
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.exchange import HelloAnswer
from keel.mesh.channel.messages import Answered
from keel.mesh.etcd.backup import restore_record
from keel.mesh.etcdstate import Failures
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_pending_join
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding import liveness
from keel.mesh.monitoring.deciding.disk_warnings import OWN_DISK
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.observing import (
    checks,
    etcd_status,
    heartbeat,
    ipv4_warnings,
    liveness_file,
    recovery_status,
    space,
)
from keel.mesh.monitoring.observing.member_health import Survey
from keel.mesh.monitoring.problems.catalog import NOT_SENT, warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import (
    clock_skew,
    clone_watch,
    hosts_file,
    last_pass,
    pending_change as pendingchange,
    self_record,
    set_aside,
    space_sample,
    store,
    units,
)
from keel.mesh.node.removed import refusal
from keel.mesh.node.store import Node
from keel.mesh.reach import hints as hint_file, host_names, last_paths, path_status
from keel.mesh.reach.current_paths import load_findings
from keel.mesh.wireguard.wgconf import find_peer
from keel.ports import Host, Meanwhile, WgDevice
from keel.record_types import replace
from keel.spec.model import Spec

MAX_FIREWALL_BYTES = 4 << 20  # A larger /etc/nftables.conf is not checked.
FULL_DISK_BYTES = 1 << 20  # `keel mesh doctor` has higher limits, and so reports a disk earlier.
SILENT_PING_SECONDS = 1.5
"""The timeout for a member whose packets have stopped. It covers a handshake on a slow link."""

Pings = dict[Member, Answered[HelloAnswer] | KeelError]


def collect_all(state: State, failures: Failures | None = None) -> tuple[MeshReport, EtcdReport]:
    """Collect the status of the mesh and of etcd."""
    # The query runs once, during the ping, so that the two timeouts overlap.
    query_etcd = cache(partial(etcd_status.ask_local, state.host))
    mesh = collect(state.host, state.spec, state, meanwhile=query_etcd)
    etcd = etcd_status.collect(state, mesh.etcd_roles, query_etcd(), mesh.units.etcd, failures)
    return mesh, _without_excused_delivery(state.host, mesh, etcd)


def _without_excused_delivery(host: Host, mesh: MeshReport, etcd: EtcdReport) -> EtcdReport:
    """The stored failure outlasts its cause by two passes (alerting.notify, A6)."""
    others = tuple(failure for failure in etcd.failures if failure.code != NOT_SENT)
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
    small = second.small_only
    ended = host.clock.now()
    samples = liveness_file.update(host, device, answers).peers
    now = host.clock.monotonic()
    responding = [member.key for member in (*broadcast.answered(answers), *small)]
    lost_paths = last_paths.unreachable(host, node, responding)
    hints = hint_file.load(host) if len(responding) < len(answers) else hint_file.Hints()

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
            heard_at=hints.of(member.key).heard_at,
            critical=survey.critical.get(member, ()),
        )

    reports = [report_on(m) for m in sorted(store.others(node), key=lambda m: m.display)]
    hellos = {member.key: hello for member, hello in rpc.bodies({**answers, **small}).items()}
    tend_overdue = {key: hello.tend_silent_seconds for key, hello in hellos.items()}
    if self_record.is_capable(host, spec):
        tend_overdue[node.key] = last_pass.silent_seconds(host)
    digests = {hello.digest for hello in hellos.values()}
    down = {report.member.key for report in reports if report.state is liveness.Liveness.DOWN}
    change = store.load_pending_change(host)
    recovery = recovery_status.summarize(state)
    topology = path_status.topology(host, node, device, survey.paths, down)
    silent = [report.member.key for report in reports if report.member.key not in hellos]
    results = checks.current(host)
    return MeshReport(
        checks=results,
        recovery=recovery,
        node=node,
        device=device,
        members=tuple(replace(r, small_packets_only=r.member in small) for r in reports),
        topology=topology,
        sites=path_status.find_sites(host, node, topology, silent),
        tcp_bound=host.machine.tcp_bound_now(),
        pending_change=change,
        etcd_roles={key: hello.etcd for key, hello in hellos.items()},
        units=units.inspect_units(host),
        local_warnings=(
            *_local_warnings(host, spec, node, change),
            *checks.warnings(results),
            *(_unloaded_tables(host) if device else ()),
            *recovery_status.warnings(state, recovery),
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


def _silent_members(host: Host, node: Node, device: WgDevice | None) -> list[Member]:
    """Return the members that are silent for the path finder, or down by the last samples."""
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


def _local_warnings(
    host: Host, spec: Spec, node: Node, change: pendingchange.PendingChange | None
) -> Iterator[Problem]:
    """Return the warnings that depend only on this node's files and interfaces."""
    yield from exposed_directories(host)
    if directory := _directory_on_full_disk(host):
        yield warn(Code.DISK_SPACE, subject=str(directory))
    if directory := space.low_directory(host, was_low=space_sample.load(host, node.me).low_disk):
        yield warn(Code.DISK_LOW, subject=node.name, detail=str(directory), reason=OWN_DISK)
    # A ping carries only one of a clone's two records. That record displaces the proof in the
    # roster, so the roster alone may not show the clone.
    if node.me and len(node.me.self_hashes) < 2 and clone_watch.is_cloned(host, node):
        yield warn(Code.CLONE, subject=node.name)
    for path, outcome in set_aside.list_damaged(host):
        yield warn(Code.STATE_DAMAGED, subject=path, detail=outcome)
    if failure := last_pass.failed_sync(host):
        text, remedy = failure
        yield warn(Code.SYNC_FAILED, detail=text, remedy=remedy)
    if problem := hosts_file.current_problem(host):
        yield warn(Code.HOSTS_OUTDATED, detail=problem)
    if _has_saved_relay_table(host):
        yield warn(Code.FIREWALL_SAVED)
    if spec.unread:
        yield warn(Code.SPEC_INVALID, detail=spec.unread)
    for member in store.others(node):
        if member.is_too_old:
            yield warn(Code.MEMBER_TOO_OLD, subject=member.display)
    yield from _unfinished_commands(host, node, change)
    yield from ipv4_warnings.warnings(host, spec, node)
    yield from heartbeat.warnings(host, spec)


def _unfinished_commands(
    host: Host, node: Node, change: pendingchange.PendingChange | None
) -> Iterator[Problem]:
    if host.files.exists(host.paths.pending_join(node.mesh)):
        join = load_pending_join(host, node.mesh)  # None if the join has just completed.
        inviter = node.view.by_key(join.inviter) if join else None
        yield warn(Code.JOIN_UNCONFIRMED, subject=inviter.display if inviter else "the inviter")
    if node.uses_next_key:
        yield warn(Code.KEY_ROTATION_OPEN, detail="the new key is in use, but the old key is kept")
    elif node.key_rotation is not None:
        yield warn(Code.KEY_ROTATION_OPEN, detail="the old key is still in use")
    if restore := restore_record.describe_unfinished(host, node.mesh):
        record = str(host.paths.unfinished_restore)
        remedy = restore_record.how_to_settle(host, node.mesh)
        yield warn(Code.RESTORE_UNFINISHED, subject=record, detail=restore, remedy=remedy)
    if change is not None:
        yield warn(Code.WINDOW_OPEN, detail=_describe_pending(change))


def _directory_on_full_disk(host: Host) -> Path | None:
    """Return only the first such directory, because both are usually on the same disk."""
    for directory in (host.paths.mesh.parent, host.paths.etcd_data.parent):
        if host.files.exists(directory) and host.machine.free_bytes(directory) < FULL_DISK_BYTES:
            return directory
    return None


def _unloaded_tables(host: Host) -> Iterator[Problem]:
    loaded = host.machine.firewall_tables()
    is_relay = not host.files.exists(host.paths.cannot_relay)
    wanted = ("inet keel", "netdev keel") if is_relay else ("inet keel",)
    if missing := [table for table in wanted if loaded is not None and table not in loaded]:
        yield warn(Code.FIREWALL_UNLOADED, detail=" and ".join(f"the table {t}" for t in missing))


def _has_saved_relay_table(host: Host) -> bool:
    """That table names an interface that does not exist yet when nftables.service starts."""
    try:
        rules = host.files.read_shared(host.paths.nftables_conf, max_bytes=MAX_FIREWALL_BYTES)
    except KeelError:
        return False
    lines = (rules or b"").splitlines()
    return any(line.split() == [b"table", b"netdev", b"keel", b"{"] for line in lines)


def _describe_pending(change: pendingchange.PendingChange) -> str:
    deadline = codec.time_text(change.ends)
    text = f"{pendingchange.describe(change)} will be undone at {deadline}"
    if change.why:
        return f"{text}. Only you can confirm the change, because {change.why}"
    return f"{text}, unless most members respond or you confirm the change"


def exposed_directories(host: Host) -> tuple[Problem, ...]:
    """Warn about directories with keys or data that other users can access.

    keel does not fix the permissions. The keys may already have been copied, and the operator must
    decide what to do about that.
    """
    paths = host.paths
    owners = dict.fromkeys((paths.mesh, paths.etcd), "root")
    owners |= dict.fromkeys((paths.etcd_data.parent, paths.etcd_data, paths.etcd_config), "etcd")
    warnings = []
    for path, owner in owners.items():
        mode, actual_owner = host.files.access(path) or (0, owner)
        if actual_owner != owner:
            why = f"it is owned by {actual_owner} instead of {owner}"
        elif mode & 0o077:
            why = f"its mode {mode:04o} gives other users access"
        else:
            continue
        remedy = (
            f"run `chown {owner}: {path} && chmod 700 {path}`. Anyone who could read the directory"
            " may have copied its files"
        )
        warnings.append(warn(Code.FILE_EXPOSED, subject=str(path), detail=why, remedy=remedy))
    return tuple(warnings)
