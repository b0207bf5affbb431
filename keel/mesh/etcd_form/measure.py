"""Measures machines and the paths between them for the preflight checks."""

import statistics
from collections.abc import Iterable, Sequence
from ipaddress import IPv6Address
from pathlib import Path

from keel import VERSION
from keel.formats import codec
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.channel.messages import Answered
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, DiskCheck, WorkerRequest
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcd_form import preflight
from keel.mesh.etcd_form.preflight import Check, Examined
from keel.mesh.etcdmsg.form_messages import (
    MAX_PEERS,
    PADDING_BYTES,
    REPORT,
    Link,
    Measure,
    Measured,
)
from keel.mesh.membership.members import Member, short_list
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.node import clock_skew, self_record
from keel.mesh.node.store import Node, others
from keel.places.unit_names import ETCD_UNIT
from keel.ports import CHANNEL_PORT, Host
from keel.ports.local_etcd import DataState, ForeignEtcd, StrayMember
from keel.results.errors import PeerError
from keel.spec.model import Spec

LINK_SECONDS = 12.0  # for all test connections together; the channel must respond within 30 s
HELD_UP_SECONDS = 0.9
"""A connection that is this much slower than the fastest has lost a SYN, which TCP resends after
one second."""


def examine(host: Host, spec: Spec, node: Node, members: Sequence[Member]) -> tuple[Check, ...]:
    """Measure this node, `members` and the paths between them, and return the checks."""
    members = members[:MAX_PEERS]
    targets = [member.address for member in members]
    if members:
        host.console.waiting(f"Measuring disks and links: waiting for {short_list(members)}")
    requests = {
        member: Measure(
            peers=tuple(peer for peer in (node.address, *targets) if peer != member.address),
            padding=bytes(PADDING_BYTES),
        )
        for member in members
    }
    sent = host.clock.now()
    replies = rpc.call_all(host, node, requests, REPORT, Measured)
    received = host.clock.now()
    host.console.waiting("Measuring the disk and the links of this node")
    nodes = [Examined(name=node.name, address=node.address, measured=measure(host, spec, targets))]
    for member, reply in replies.items():
        answered = broadcast.time_answered(reply)
        ahead = clock_skew.ahead_by(answered, sent, received).total_seconds() if answered else None
        nodes.append(
            Examined(
                name=member.display,
                address=member.address,
                measured=reply.body if isinstance(reply, Answered) else None,
                why=reply.text if isinstance(reply, PeerError) else "",
                ahead_seconds=ahead,
            )
        )
    return preflight.checks(tuple(nodes))


def measure(host: Host, spec: Spec, peers: Iterable[IPv6Address]) -> Measured:
    """Measure this machine and its links to `peers`."""
    disk = codec.loads(DiskCheck, host.worker(WorkerRequest.DISK_CHECK), max_bytes=MAX_ANSWER_BYTES)
    device = host.wireguard.show(spec.network.wireguard.interface)
    times = host.machine.connect_times(
        tuple(peers), CHANNEL_PORT, tries=8, timeout_seconds=LINK_SECONDS
    )
    return Measured(
        mode=spec.installation.mode,
        capability=self_record.own_capability(host, spec),
        keel=VERSION,
        etcd=host.machine.etcd_version(),
        free_bytes=disk.free_bytes,
        mtu=device.mtu if device else None,
        foreign=disk.foreign,
        links=tuple(_link(peer, seconds) for peer, seconds in times.items()),
        sync_seconds=disk.sync_seconds,
        padding=bytes(PADDING_BYTES),
    )


def check_disk(host: Host) -> DiskCheck:
    """Measure the disk. This runs in the worker, which may read etcd's directories."""
    directory = data_directory(host)
    return DiskCheck(
        foreign=_foreign(host),
        free_bytes=host.machine.free_bytes(directory),
        sync_seconds=host.machine.sync_seconds(directory),
    )


def data_directory(host: Host) -> Path:
    """Return the directory for etcd's data, or else an existing directory near it."""
    data = host.paths.etcd_data.parent
    return next(path for path in (data, host.paths.mesh, *data.parents) if host.files.exists(path))


def answer(request: Request) -> Measured:
    """Handle `report`. Only a trust root may make this node send packets to other members."""
    trusted = may_ask(request.node.trust, request.member.key)
    allowed = {member.address for member in others(request.node)} if trusted else set()
    peers = [peer for peer in request.body.peers if peer in allowed]
    return measure(request.host, request.spec, peers)


def _link(peer: IPv6Address, times: tuple[float | None, ...]) -> Link:
    answered = sorted(time for time in times if time is not None)
    quick = [time for time in answered if time - answered[0] < HELD_UP_SECONDS]
    return Link(
        peer=peer,
        tried=len(times),
        answered=len(answered),
        held_up=len(answered) - len(quick),
        seconds=round(statistics.median(quick), 4) if quick else None,
    )


def _foreign(host: Host) -> ForeignEtcd:
    """Find etcd data or a running etcd on this machine that keel does not manage."""
    if host.overlay.stray() is StrayMember.FOREIGN:
        return ForeignEtcd.STRAY
    unmarked = not host.files.exists(host.paths.etcd_marker)
    if unmarked and host.overlay.data_state() in (DataState.PRESENT, DataState.NO_LOG):
        return ForeignEtcd.DATA
    runs = host.units.state(ETCD_UNIT).active in ("active", "activating", "reloading")
    if runs and not local_etcd.is_installed(host):
        return ForeignEtcd.RUNNING
    return ForeignEtcd.NONE
