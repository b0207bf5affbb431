"""Asks the other members what the start guard must know before etcd starts with data.

The cluster may need this start for its quorum, so a dead member must not delay it for long.

Invariants:
* The first request goes to all members at once, and each has PROBE_SECONDS to respond. A fast
  answer never ends that wait, because only a slow member may know a reason for a refusal.
* Further requests go only to the members that did not let that time pass. So silent members cost
  one timeout together. Only a node that gets no answer at all tries again, for ASK_SECONDS.
* (Q2) A member whose channel is broken ends that wait if its etcd runs in this node's cluster.
* (Q1) After a boot or an outage, the node first exchanges rosters, because any member may have the
  record of a reset. If that fails on this node, the other checks are still made.
* The start is refused if the roster or an answer shows that a reset has replaced this node's
  cluster.
* A member that refuses the request may still run etcd, so the guard asks that etcd for its size.
* So may a member that accepts the connection and sends nothing, so that etcd is asked for its log.
"""

import contextlib
import errno
from collections.abc import Collection, Iterable, Mapping
from itertools import cycle

from keel.mesh.channel import broadcast, rpc, silence
from keel.mesh.channel.messages import Answered
from keel.mesh.etcd.cluster import reset_record
from keel.mesh.etcd.local.start_guard import PeerReport
from keel.mesh.etcdmsg import PROBE, PROBE_SECONDS, Probe, ProbeAnswer
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import catch_up, net_settings, self_record, spec_file, store, units
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.mesh.wireguard import silent_peers
from keel.ports import Deadline, Host
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import EtcdError, KeelError, PeerError, Refused

ASK_SECONDS = 60.0
PAUSE_SECONDS = 2.0
BEHIND_SECONDS = 15.0
"""A member that has booted too answers after its own exchange of rosters, which waits 10 s."""
BEHIND_PAUSE_SECONDS = 0.5  # The channel accepts two probes a second.

Replies = Mapping[Member, Answered[ProbeAnswer] | KeelError]


def ask_members(host: Host, *, patient: bool = True) -> PeerReport:
    """This is the start guard's `PeerChecks.report`."""
    was_away = catch_up.is_behind(host)
    replies = _ask_until_answered(host, was_away=was_away, patient=patient)
    if was_away and not catch_up.is_behind(host):
        with contextlib.suppress(KeelError):  # The timers run both passes too.
            units.trigger_sync(host)  # The sync announces this boot, which reveals a clone.
            units.trigger_tend(host)
    answers = rpc.bodies(replies)
    state = State(host)
    _refuse_ended(state, answers.values())
    silent = [one.address for one, reply in replies.items() if one.capable and _timed_out(reply)]
    not_serving = [
        one.address
        for one, reply in replies.items()
        if one.capable
        and (catch_up.is_catching_up(reply) or (one in answers and not answers[one].etcd))
    ]
    has_replied = any(one.capable for one in broadcast.answered(replies))
    if has_replied:  # Otherwise the guard must still ask the silent members' peer ports.
        silent_peers.refuse_connections(host, state.node.address, silent, not_serving)
    with_leader = [member for member, answer in answers.items() if answer.sees_leader]
    with_leader.sort(key=lambda member: not _leads(answers[member]))  # Its answer often suffices.
    running = [member for member, answer in answers.items() if answer.etcd is not None]
    failed = (one for one in replies if one.capable and one not in answers)
    unknown = [one for one in failed if not _timed_out(replies[one])]
    may_serve = tuple(one.address for one in dict.fromkeys((*with_leader, *unknown, *running)))
    capable = [one for one in store.others(state.node) if one.capable]
    records = [answer.newest_of_you or b"" for answer in answers.values()]
    return PeerReport(
        remembered_count=_keep_proof(state, records) if answers else 0,
        is_cut_off=not (broadcast.answered(replies) or any(map(_is_broken, replies.values()))),
        may_serve=may_serve,
        with_leader=tuple(one.address for one in with_leader),
        responding=(*unknown, *(one for one in answers if one.capable)),
        hanging=tuple(one for one, reply in replies.items() if one.capable and _hangs(reply)),
        silent=() if has_replied else tuple(one.address for one in capable),
    )


def _leads(answer: ProbeAnswer) -> bool:
    return answer.etcd is not None and answer.etcd.leader == answer.etcd.member_id


def _keep_proof(state: State, records: Iterable[bytes]) -> int:
    """Return the highest disk counter in these self records. If the roster lacks that record,
    store it, because the members may be silent at the next start."""
    count, record = max((self_record.disk_counter_in(state.node, raw), raw) for raw in records)
    if count > state.node.published_count:
        with contextlib.suppress(KeelError), store.locked(state.host):
            store.merge_into(state.host, state.node, [record])
    return count


def _ask_until_answered(host: Host, *, was_away: bool, patient: bool) -> Replies:
    deadline = Deadline.after(host.clock, ASK_SECONDS)
    replies: Replies = {}
    # A narrow link may carry a probe, but no roster. So every second round begins with the probe.
    rounds = cycle((_sync_and_probe, _probe_and_sync) if was_away else (_probe,))
    while (members := store.others(store.require(host))) and not deadline.passed(host.clock):
        replies = _keep_refusals(replies, next(rounds)(host, members))
        if not patient:
            return replies
        replies = _wait_for_catch_up(host, replies, deadline)
        if rpc.bodies(replies):
            return replies
        if broken := _with_only_etcd(host, replies):
            # After a boot, only the larger request may have failed.
            return (
                _keep_refusals(replies, {**replies, **_probe(host, broken)})
                if was_away
                else replies
            )
        host.console.waiting("Waiting up to a minute for any other member to answer")
        host.clock.sleep(PAUSE_SECONDS)
    return replies


def _with_only_etcd(host: Host, replies: Replies) -> list[Member]:
    """Return the members whose channel has failed, but whose etcd lists this node (Q2)."""
    data = host.overlay.data_identity()

    def lists_this_node(member: Member) -> bool:
        try:
            listed = host.etcd_at(member.address).peer_port_members(timeout_seconds=PROBE_SECONDS)
        except EtcdError:
            return False
        return data is not None and any(one.id == data.member_id for one in listed)

    running = [member for member, reply in replies.items() if member.capable and _is_broken(reply)]
    return [member for member, lists in in_parallel(lists_this_node, running).items() if lists]


def _keep_refusals(earlier: Replies, latest: Replies) -> Replies:
    """A member that has refused a probe is running, even if a larger request times out later."""
    refused = (member for member in broadcast.answered(earlier) if _timed_out(latest.get(member)))
    return {**latest, **{member: earlier[member] for member in refused}}


def _sync_and_probe(host: Host, members: Collection[Member]) -> Replies:
    host = silence.remembering(host)  # An exchange that fails on this node returns no errors.
    errors = _exchange_rosters(host, members)
    timeouts = {one: errors[one.display] for one in members if _timed_out(errors.get(one.display))}
    present = {member.key for member in members if member not in timeouts}
    # The new records may have removed a member.
    replies = _probe(host, [one for one in store.others(store.require(host)) if one.key in present])
    # A member may have refused the first connection, for example during its own boot.
    if late := [member for member in broadcast.answered(replies) if member.display in errors]:
        _exchange_rosters(host, late)
    return {**timeouts, **replies}


def _probe_and_sync(host: Host, members: Collection[Member]) -> Replies:
    replies = _probe(host, members)
    if answered := broadcast.answered(replies):
        _exchange_rosters(host, answered)
    return replies


def _exchange_rosters(host: Host, members: Collection[Member]) -> Mapping[str, KeelError]:
    """Return the errors by member name (Q1)."""
    from keel.mesh.reconcile import sync  # Slow to import, and only needed after a boot.

    def exchange() -> Mapping[str, KeelError]:
        spec = net_settings.in_force(host, spec_file.read_or_recover(host))
        _, learned, errors = sync.exchange_rosters(
            host, spec, store.require(host), only=members, first_seconds=PROBE_SECONDS
        )
        if learned.keys() - errors.keys():
            catch_up.mark_caught_up(host)
        return errors

    try:
        return run_with_repair(host, exchange)
    except KeelError as error:
        host.console.say(f"Failed to synchronize with the other members: {error.summary()}")
        return {}


def _probe(host: Host, members: Iterable[Member]) -> Replies:
    probes = dict.fromkeys(members, Probe(of_me=True))
    node = store.require(host)
    return rpc.call_all(host, node, probes, PROBE, ProbeAnswer, timeout_seconds=PROBE_SECONDS)


def _wait_for_catch_up(host: Host, replies: Replies, deadline: Deadline) -> Replies:
    """While no member has answered, repeat the probes of the members that are catching up."""
    limit = Deadline.after(host.clock, min(BEHIND_SECONDS, deadline.remaining(host.clock)))
    while not rpc.bodies(replies) and not limit.passed(host.clock):
        behind = [member for member, reply in replies.items() if catch_up.is_catching_up(reply)]
        if not behind:
            break
        host.clock.sleep(BEHIND_PAUSE_SECONDS)
        replies = {**replies, **_probe(host, behind)}
    return replies


def _timed_out(reply: object) -> bool:
    """A refused connection has an error number, and costs no time."""
    if not isinstance(reply, PeerError):
        return False
    return reply.reason in rule_names.NO_RESPONSE and not reply.error_number


def _is_broken(reply: object) -> bool:
    """The member's machine runs, but its channel hangs or is closed."""
    is_closed = isinstance(reply, PeerError) and reply.error_number == errno.ECONNREFUSED
    return is_closed or _hangs(reply)


def _hangs(reply: object) -> bool:
    """The member's kernel has accepted the connection, so the machine runs."""
    return isinstance(reply, PeerError) and _timed_out(reply) and not reply.shut


def _refuse_ended(state: State, answers: Iterable[ProbeAnswer]) -> None:
    own = state.cluster
    peer_has_newer_cluster = any(
        peer.stage is Stage.FORMED and peer.formation != own.formation and peer.epoch > own.epoch
        for peer in answers
    )
    if reset_record.has_ended(state) or peer_has_newer_cluster:
        raise Refused(
            "start-cluster-ended",
            "cannot start etcd: this node's etcd belongs to an old cluster, which a reset has"
            " replaced",
            "wait a few minutes. keel adds this node to the new cluster automatically",
        )
