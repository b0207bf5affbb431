"""Keeps the fence around this node's etcd, from each start until that etcd serves.

keel.mesh.etcd.local.fence_policy has the rule. The start guard calls `suspend` and `before_start`.
Then the channel calls `refresh` and `lift`, and so does the tend, in case the channel is broken.

Invariants:
* The fence stands before etcd starts. If nftables fails, the start fails.
* An etcd serves only after it has applied an entry of its own, and so every earlier entry. Such an
  etcd gets no fence until its next start. So a member that returns with the data of a lost history
  cannot separate the voters that keep running.
* The witnesses count across restarts of etcd and of the channel, until the next boot.
* fence.json and the table change only under one lock. A result that was collected for one start
  never changes the fence of a later start.
* A full /run prevents no start. An empty file then stands for a fence that does not move, but
  still goes when etcd serves.
"""

from collections.abc import Mapping
from contextlib import suppress

from keel.mesh.etcd.local import fence_policy, log_reports, status as local_status
from keel.mesh.etcd.local.fence_policy import Entry, Known, Log
from keel.mesh.node import store
from keel.mesh.wireguard import peer_fence
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.ports.local_etcd import DataProgress
from keel.results.errors import DiskTrouble, EtcdError
from keel.results.remedy import join_names
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, Nonce, SigningKey

LIFT_SECONDS = 0.5  # The next voter of a rolling restart may need the members outside the fence.
REFRESH_SECONDS = 3.0


class Fence(peer_fence.Stored, frozen=True, kw_only=True):
    """/run/keel/fence.json. The file exists from a start with data until etcd serves."""

    start: Nonce
    cluster_id: int
    member_id: int
    own: Log
    known: Known = Known()


def load(host: Host) -> Fence | None:
    return store.load_optional(host, Fence, host.paths.fence)


def suspend(host: Host) -> None:
    """Open the peer port of a stopped etcd for the guard's queries. The witnesses stay."""
    if (fence := load(host)) and fence.inside:
        with peer_fence.locked(host):
            if not host.units.state(ETCD_UNIT).main_pid:
                peer_fence.unload(host)


def before_start(host: Host, data: DataProgress | None, logs: Mapping[SigningKey, Log]) -> bool:
    """Replace the fence of the previous start, and return whether this start has a fence.

    `logs` are those of the responding members.
    """
    with peer_fence.locked(host):
        if data is None:
            peer_fence.remove(host)
            return False
        own = log_reports.as_log(log_reports.as_report(data))
        fence = Fence(
            start=host.nonce(), cluster_id=data.cluster_id, member_id=data.member_id, own=own
        )
        if (previous := load(host)) and previous.member_id == data.member_id:
            fence = replace(fence, known=Known(committed=previous.known.committed))
        return _update(host, fence, logs)


def refresh(host: Host) -> None:
    """Ask the members again, while this node's etcd runs and has no leader yet."""
    if (fence := load(host)) is None or not awaits_leader(host):
        return
    own = log_reports.ask_worker(host)
    if own.member_id != fence.member_id:
        return

    def learn(logs: Mapping[SigningKey, Log]) -> None:
        with peer_fence.locked(host):
            if (current := load(host)) and current.start == fence.start:
                _update(host, replace(current, own=log_reports.as_log(own)), logs)

    capable = [member for member in store.others(store.require(host)) if member.capable]
    logs, _ = log_reports.ask_channels(host, own, capable)
    learn(logs)  # A dead member costs a second timeout below.
    # A channel that hangs fills its backlog, and then looks like a dead machine.
    if failed := [member for member in capable if member.key not in logs]:
        learn(log_reports.ask_etcds(host, fence.cluster_id, failed))


def note_end(host: Host, member: SigningKey, end: Entry) -> None:
    """A starting member states its log in its request, even if its channel answers nobody."""
    if load(host) is None:
        return
    with peer_fence.locked(host):
        if (fence := load(host)) and fence.known.ends.get(member) != end:
            _update(host, fence, {member: Log(end=end)})


def lift(host: Host) -> None:
    """Remove the fence if this node's etcd serves."""
    if not host.files.exists(host.paths.fence):
        return
    start = _start(host)
    local = local_status.ask_local(host)
    if local.status is None and not local.requires_auth:
        return
    with peer_fence.locked(host):
        if _start(host) == start:
            peer_fence.remove(host)


def _start(host: Host) -> Nonce | None:
    return fence.start if (fence := load(host)) else None


def witnesses(host: Host) -> frozenset[SigningKey]:
    """Return the members that have reported entries which this voter lacks."""
    fence = load(host)
    return frozenset(fence_policy.missing(fence.own, fence.known) if fence else ())


def awaits_leader(host: Host) -> bool:
    """Whether etcd runs without a leader. This also works before etcd serves."""
    with suppress(EtcdError):
        etcd = host.etcd_at(LOCALHOST)
        return not etcd.transfers(timeout_seconds=local_status.STATUS_SECONDS).has_leader
    return False


def _update(host: Host, fence: Fence, logs: Mapping[SigningKey, Log]) -> bool:
    node = store.require(host)
    others = {member.key: member.address for member in store.others(node)}
    known = fence_policy.learn(fence.known, logs, others)
    keys = fence_policy.inside(fence.own, known)
    inside = None
    if keys is None:
        peer_fence.unload(host)
    else:
        inside = (node.address, *(others[key] for key in sorted(keys & others.keys())))
        peer_fence.load(host, node, inside)
    if inside and inside != fence.inside:
        names = join_names(map(node.name_of, fence_policy.missing(fence.own, known)))
        host.console.say(f"etcd talks only to the members that have the newer writes of {names}.")
    try:
        host.save(host.paths.fence, replace(fence, known=known, inside=inside))
    except DiskTrouble:
        store.save_optional(host, host.paths.fence, b"")  # This needs no space.
    return inside is not None
