"""`keel mesh sync`: exchanges rosters with every member, and keeps invites and peers up to date.

A pass runs every minute, and at once after a join. It may be killed at any point, and the next pass
repeats the work.
"""

import contextlib
import errno
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from datetime import datetime, timedelta

from msgspec import Struct

from keel.mesh.channel import broadcast, exchange, rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.invite.files import load_invites, load_pending_join
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.lifecycle import invite_cancellation, inviter
from keel.mesh.membership.members import Member, join_names, list_names
from keel.mesh.membership.records import SelfRecord
from keel.mesh.monitoring.alerting import alert_watch, downtime
from keel.mesh.monitoring.deciding.liveness import PeerSample
from keel.mesh.monitoring.observing import checks, liveness_file, slow_disk, space
from keel.mesh.node import (
    catch_up,
    clock_check,
    clone_watch,
    hosts_file,
    key_file,
    last_pass,
    net_settings,
    own_machine,
    removed,
    self_record,
    spec_file,
    store,
)
from keel.mesh.node.store import Node, others
from keel.mesh.node.units import listens, start_channel, trigger_tend
from keel.mesh.reach import address_updates, host_names, renumbering
from keel.mesh.reach.endpoints import direct_endpoints
from keel.mesh.reconcile import received, service_copies
from keel.mesh.services import instances, units as service_units
from keel.mesh.wireguard import commit_confirm, tunnel, wg_config
from keel.places.unit_names import CHANNEL_SOCKET, REGISTRAR_UNIT
from keel.ports import Deadline, Host, WgDevice, WgPeer, WgPeerState
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.outcome import Done, Incomplete, Plan, Row
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Endpoint, RecordHash

ROUNDS = 8  # The most exchanges with one member in one pass. Each carries 120 KiB of records.
ROUNDS_SECONDS = 60.0  # No round begins later, so a slow member cannot use up the unit's time.
PROOF_SECONDS = 5.0  # A dead member delays a join by this time.
INVITE_IDLE = timedelta(seconds=60)
LONG_SILENCE = timedelta(seconds=180)
"""Four times the silence after which a member is down, or about 30 attempts at a handshake."""


class Synced(Struct, frozen=True, kw_only=True):
    """The names of the members that responded, and the number of new records."""

    reached: tuple[str, ...]
    learned: int


def sync(
    host: Host, spec: Spec, *, at: Mapping[str, Endpoint] | None = None
) -> Done[Synced] | Incomplete[Synced]:
    """Run one pass. Incomplete names the members that failed. An error is saved for the status.

    `at` has the endpoints that the operator has given, by the name of the member.
    """
    manual = address_updates.check_manual(store.require(host), at) if at else {}
    try:
        outcome = _sync(host, spec, manual)
    except KeelError as error:
        last_pass.note_failed_sync(host, error)
        raise
    host.files.remove(host.paths.sync_failed)
    return outcome


def describe_received(records: int) -> str:
    if records == 1:
        return "Received 1 new record."
    return f"Received {records or 'no'} new records."


def _sync(
    host: Host, spec: Spec, manual: Mapping[Member, Endpoint]
) -> Done[Synced] | Incomplete[Synced]:
    _undo_abandoned_change(host, spec)
    spec = net_settings.in_force(host, spec)
    if host.dry_run:
        host.begin(*map(_manual_step, manual.items()), _plan(host, spec))
    checks.start(host)  # The checks and the alerts must also work if the rest of the pass fails.
    alert_watch.allow_tend(host, spec)
    interface = spec.network.wireguard.interface
    _resume_key_rotation(host, spec)
    _cancel_restored_invites(host, spec)
    node = before = _reconcile_local(host, spec)
    address_updates.set_manual(host, interface, manual)
    if self_record.is_capable(host, spec):
        alert_watch.report_silent_tend(host)
    _finish_join(host, node)
    was_away = catch_up.is_behind(host)
    node, learned, errors = exchange_rosters(host, spec, node)
    unanswered = {member: at for member, at in manual.items() if member.display in errors}
    address_updates.insist_on_manual(host, interface, unanswered)
    is_alone = bool(errors) and not learned
    if unanswered or (is_alone and (was_away or _may_share_keys(host, node))):
        # A clone may hold this node's WireGuard sessions, and a moved member may have lost them.
        # WireGuard starts new sessions after 15 s without a reply, which is longer than one attempt
        # to connect. So try a second time.
        node, more, errors = exchange_rosters(host, spec, node)
        learned.update(more)
    reached = tuple(sorted(learned.keys() - errors.keys()))
    if reached or not errors:  # The only member of a mesh has nothing to catch up with.
        catch_up.mark_caught_up(host)
    else:
        catch_up.mark_behind(host)
    if reached and node.told_removed:
        host.files.remove(host.paths.told_removed)
        trigger_tend(host)
    if _take_samples(host, node) or was_away or clone_watch.is_cloned(host, node):
        _announce_self(host, spec, reached)
    if was_away and reached:
        _resume_key_rotation(host, spec)  # This node could not sign a record before.
        trigger_tend(host)  # The tend's steps were waiting for this node to catch up.
    hosts_file.maintain(host, spec, node)
    if instances.are_declared(node) and not instances.are_declared(before):
        host.units.start(REGISTRAR_UNIT, block=False)
    responders = [member for member in others(node) if member.display in reached]
    address_updates.refresh(host, node, interface, responders)
    service_copies.fetch(host, node, responders)
    invite_cancellation.cancel_needless(host, node, responders)
    host_names.start_lookup(host, spec, node, unreached=errors)
    downtime.note(host, node, last_running=clock_check.advance_highest_time(host))
    alert_watch.wake_tend_if_due(host, node)
    synced = Synced(reached=reached, learned=sum(learned[name] for name in reached))
    if errors:
        missing = tuple(errors[name].summary() for name in sorted(errors))
        remedy = _remedy(host, node, errors, reached, manual)
        return Incomplete(value=synced, missing=missing, remedy=remedy)
    if synced.learned and _has_news(before, node):
        return Done(value=synced, changed=(describe_received(synced.learned),))
    return Done(value=synced)


def _may_share_keys(host: Host, node: Node) -> bool:
    return clone_watch.is_cloned(host, node) or own_machine.is_foreign(host)


def _undo_abandoned_change(host: Host, spec: Spec) -> None:
    if undone := commit_confirm.undo_abandoned(host, spec):
        host.console.say(f"Undid {undone}, which was never confirmed.")


def ask_for_proof(host: Host, spec: Spec) -> None:
    """Exchange rosters briefly, which cancels the invites if this node's state was restored.

    A silent member prevents nothing, because a join may be the repair of the mesh.
    """
    node = store.require(host)
    if members := others(node):
        exchange_rosters(host, spec, node, only=members, first_seconds=PROOF_SECONDS)


def _cancel_restored_invites(host: Host, spec: Spec) -> None:
    """Find the restores whose proof this pass's exchange would not bring.

    A new self record would displace the members' proof, so the members are asked before it is
    signed. The start guard may also have stored the proof already. The disk then counts as restored
    until its recovery, so an invite of this boot stays open.
    """
    invites = invite_cancellation.open_invites(host)
    if invites and clone_watch.lacks_noted_record(host):
        ask_for_proof(host, spec)
    if earlier := [state for state in invites if inviter.is_before_boot(host, state.made)]:
        from keel.mesh.etcd.local import disk_counter  # an idle sync must stay cheap

        with contextlib.suppress(KeelError):  # The sync must work while etcd's files do not.
            if disk_counter.is_restored(host, store.require(host)):
                invite_cancellation.cancel_restored(host, earlier)


def _take_samples(host: Host, node: Node) -> bool:
    """Take the samples, and return whether any of them has changed a word of the self record."""
    changes = (slow_disk.sample(host), space.sample(host, node), key_file.sample(host, node))
    return any(changes)


def _resume_key_rotation(host: Host, spec: Spec) -> None:
    if host.files.exists(host.paths.next_wireguard_key):
        from keel.mesh.lifecycle import rekey  # an idle sync must stay cheap

        rekey.resume(host, spec)


def _has_news(before: Node, after: Node) -> bool:
    """Whether the new records are more than the members' hourly updates of their disk counter."""
    for record in after.roster.entries.keys() - before.roster.entries.keys():
        new = after.roster.entries[record].body
        if not isinstance(new, SelfRecord):
            return True
        member = before.view.by_key(new.ed25519)
        old = member.self_record if member else None
        if old is None or replace(new, lived=old.lived, counter=old.counter, time=old.time) != old:
            return True
    return False


def _manual_step(manual: tuple[Member, Endpoint]) -> Row:
    member, endpoint = manual
    return True, "set-endpoint", member.display, f"contact {member.display} at {endpoint}"


def _plan(host: Host, spec: Spec) -> Plan:
    """Return the steps of a pass, as far as they are known before any member responds."""
    node = store.require(host)
    stored = load_invites(host)
    expired, obsolete = inviter.due_to_end(host, node, stored)
    invites = tuple(invite for invite in stored if invite not in obsolete)
    names = list_names(others(node))
    is_joining = load_pending_join(host, node.mesh) is not None
    is_rotating = node.key_rotation is not None
    is_outdated = self_record.due(host, spec, node) is not None
    return Plan.of(
        (is_rotating, "rotate-key", "this node", "continue the rotation of the WireGuard key"),
        *(
            (True, "forget-invite", state.invite, f"discard the old invite {state.invite}")
            for state in obsolete
        ),
        *(
            (True, "end-invite", state.invite, f"close the expired invite {state.invite}")
            for state in expired
        ),
        (is_outdated, "sign-self", "this node", "sign a new record of this node's settings"),
        tunnel.plan(host, spec, node, invites),
        (not listens(host), "start", CHANNEL_SOCKET, f"start {CHANNEL_SOCKET}"),
        *_plan_renewals(host, spec, node, invites),
        (is_joining, "confirm", "the inviter", "confirm this node's join with the inviter"),
        (bool(names), "exchange-records", names, f"exchange the list of members with {names}"),
        host_names.plan(host, spec, node),
        hosts_file.plan(host, spec, node),
        checks.plan(host),
    )


def _plan_renewals(
    host: Host, spec: Spec, node: Node, invites: tuple[InviteState, ...]
) -> Iterator[Row]:
    device = host.wireguard.show(spec.network.wireguard.interface)
    if device is None:
        return
    names = tunnel.peer_names(node, invites, host.clock.now())
    for peer in _peers_to_renew(host, spec, node, invites, device):
        why = f"reset the inactive WireGuard peer for {names[peer.key]}"
        yield True, "renew-peer", names[peer.key], why


def _reconcile_local(host: Host, spec: Spec) -> Node:
    """Do the work that needs no other member: invites, the self record and the interface."""
    with store.locked_node(host) as node:
        store.keep_copies(host)
        spec_file.update_cache(host)
        if own_machine.remember_unless_in_doubt(host, node):
            host.console.say("No other machine runs with this node's keys, so this node has moved.")
            trigger_tend(host)
        invites = inviter.forget_ended(host, node)
        node = self_record.refresh(host, spec, node)
        device = tunnel.bring_up(host, spec, node, invites)
        wanted = tunnel.wanted_peers(spec, node, invites, host.clock.now())
        if wg_config.plan_peers(wanted, device.peers):  # `device` has the previous peers.
            host.console.say(f"Updated the WireGuard peers of {device.name}.")
        # systemd does not retry a socket that has failed, for example because its port was in use.
        if not listens(host):
            host.console.say(f"Starting {CHANNEL_SOCKET}, which was not listening.")
            start_channel(host)
        service_units.maintain(host, spec, node)
        # After a peer's clock was set back, WireGuard ignores its handshakes until it is removed.
        for peer in _peers_to_renew(host, spec, node, invites, device):
            host.wireguard.remove_peer(device.name, peer.key)
            host.wireguard.set_peer(device.name, peer)
    return node


def _announce_self(host: Host, spec: Spec, reached: Collection[str]) -> None:
    """Sign and send the self record, because this node's endpoint or health may have changed.

    A node that was offline may sign only after it has caught up. Members that did not respond get
    the record from the other members, which saves a second timeout.
    """
    with store.locked(host):
        before = store.require(host)
        node = self_record.refresh(host, spec, before)
    if node.me is not None and node.roster != before.roster:
        records = tuple(node.roster.raws[record] for record in node.me.self_hashes)
        members = [member for member in others(node) if member.display in reached]
        broadcast.push_records(host, node, members, records)


def is_silent(state: WgPeerState, sample: PeerSample, *, now: datetime, monotonic: float) -> bool:
    """Whether both the last answer and the last handshake are old.

    Either alone can mislead. The time of the answer is lost with /run, and the time of the
    handshake is wrong after the clock was set.
    """
    answer = sample.answered_at
    handshake = state.latest_handshake
    if answer is not None and monotonic - answer < LONG_SILENCE.total_seconds():
        return False
    return handshake is None or not timedelta() <= now - handshake < LONG_SILENCE


def _peers_to_renew(
    host: Host, spec: Spec, node: Node, invites: tuple[InviteState, ...], device: WgDevice
) -> Iterator[WgPeer]:
    """Yield the idle peers of invites, and the peers of members that have long been silent.

    A member without a liveness sample is skipped, because it may be about to respond.
    """
    now = host.clock.now()
    monotonic = host.clock.monotonic()
    states = {state.key: state for state in device.peers}
    samples = liveness_file.load(host).peers
    temporary = {tunnel.temporary_peer(node, invite).key for invite in invites}
    for peer in tunnel.wanted_peers(spec, node, invites, now):
        state = states.get(peer.key)
        sample = samples.get(peer.key)
        if state is None:
            continue
        if peer.key in temporary:
            # The difference is negative if the clock was ahead at the handshake.
            if state.latest_handshake and abs(now - state.latest_handshake) >= INVITE_IDLE:
                yield peer
        elif sample and is_silent(state, sample, now=now, monotonic=monotonic):
            yield replace(peer, endpoint=state.endpoint)


def _finish_join(host: Host, node: Node) -> None:
    """Repeat the confirmation of this node's join, if the inviter has not answered it yet."""
    pending = load_pending_join(host, node.mesh)
    if pending is None or pending.admitted is None or node.is_removed:
        return
    from keel.mesh.lifecycle import joiner  # an idle sync must stay cheap

    deadline = Deadline.after(host.clock, joiner.TRY_SECONDS)
    try:
        joiner.confirm(host, pending.inviter, pending.admitted.etcd, deadline=deadline)
    except PeerError as error:
        host.console.say(f"This node's join is not confirmed yet: {error.summary()}")
    except Refused as refusal:
        if load_pending_join(host, node.mesh) is not None:
            raise
        host.console.say(f"Discarded an interrupted join: {refusal.summary()}.")


def exchange_rosters(
    host: Host,
    spec: Spec,
    node: Node,
    *,
    only: Collection[Member] | None = None,
    first_seconds: float = rpc.TIMEOUT_SECONDS,
) -> tuple[Node, Counter[str], dict[str, KeelError]]:
    """Exchange rosters in parallel with all members, or `only` with the given ones.

    `first_seconds` is the timeout of the first request. Returns the updated node, and the numbers
    of new records and the errors by member name.
    """
    known = set(node.roster.entries)
    members = others(node) if only is None else only
    requests = dict.fromkeys(members, exchange.first_request(node.roster))
    learned: Counter[str] = Counter()
    errors: dict[str, KeelError] = {}
    deadline = Deadline.after(host.clock, ROUNDS_SECONDS)
    for number in range(ROUNDS):
        if not requests or deadline.passed(host.clock):
            break
        asked, earlier = host.clock.now(), node.roster
        seconds = first_seconds if number == 0 else rpc.TIMEOUT_SECONDS
        answers = rpc.call_all(
            host, node, requests, exchange.ROSTER, exchange.RosterAnswer, timeout_seconds=seconds
        )
        if number == 0:
            device = host.wireguard.show(spec.network.wireguard.interface)
            liveness_file.update(host, device, answers)
            times = [answer.time for answer in answers.values() if isinstance(answer, Answered)]
            clock_check.save_offsets(host, times, asked=asked)
        requests = {}
        for member, answer in answers.items():
            if isinstance(answer, KeelError):
                errors[member.display] = answer
                continue
            new: tuple[RecordHash, ...] = ()
            if answer.body.records:
                node, new = received.merge(host, spec, answer.body.records)
            known.update(new)
            learned[member.display] += len(new)
            if request := exchange.next_request(node.roster, answer.body):
                requests[member] = request
        # Also send the records that were stored during this pass. systemd starts no second sync.
        is_complete = only is None and not requests
        if is_complete and not known.issuperset(host.files.names(host.paths.roster)):
            node = store.require(host)
            if not known.issuperset(node.roster.entries):
                known.update(node.roster.entries)
                requests = _ask_again(node, but=errors)
        if only is None and renumbering.has_happened(earlier, node.roster):
            with store.locked_node(host) as node:
                tunnel.bring_up(host, spec, node)
            requests = _ask_again(node, but=errors)
    return node, learned, errors


def _ask_again(node: Node, *, but: Collection[str]) -> dict[Member, exchange.RosterRequest]:
    members = [member for member in others(node) if member.display not in but]
    return dict.fromkeys(members, exchange.first_request(node.roster))


def _remedy(
    host: Host,
    node: Node,
    errors: Mapping[str, KeelError],
    reached: Collection[str],
    manual: Collection[Member],
) -> str:
    """Name a known cause of the failures. `manual` are the members with an operator's endpoint."""
    if node.is_removed:
        refusal = removed.refusal(host)
        return f"{refusal.summary()}, so {refusal.remedy()}"
    failures = [error for error in errors.values() if isinstance(error, PeerError)]
    closed = [error.member for error in failures if error.error_number == errno.ECONNREFUSED]
    if len(closed) == len(errors):
        return f"the tunnel works. Run `keel mesh doctor` on {join_names(closed)}"
    if any(member.display in reached for member in manual):
        return (
            "run the same command on the members that did not respond, if they are running. keel"
            " then finds them"
        )
    see_status = "run `keel mesh status`, and follow its hints. The timer retries every minute"
    if reached or closed or any(error.signed_at for error in failures):
        return see_status
    if _has_no_route(host, node):
        return (
            "this node has no route to any member. Repair its network connection, which"
            " `ip route` and `ip -6 route` show. The timer retries every minute"
        )
    return (
        f"{see_status}. If all members have new addresses, run"
        " `keel mesh sync --at NAME=ADDRESS:PORT` with the new endpoint of one member"
    )


def _has_no_route(host: Host, node: Node) -> bool:
    addresses = {at.host for known in direct_endpoints(host, node).values() for at in known}
    return bool(addresses) and not any(map(host.links().interface_for, addresses))
