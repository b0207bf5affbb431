"""`keel mesh rotate-key`: replaces this node's WireGuard key.

An interface has one key, and a member has one peer for this node. So this node and a member are
connected only while both use the old key, or both use the new key. The steps, in order:

1. Store the new key beside the old key. The rotation is open while both files exist.
2. Announce the new key to every member, as `next_wireguard` in the self record.
3. Sign a self record with the new key.
4. Push that record under the old key. The push gets no answer, because the receiver replaces its
   peer first. Then give the interface the new key.
5. Ask every member under the new key. Repeat step 4 for the members that do not respond.
6. Overwrite the old key with the new key, and delete the second file.

The old key may remain in backups and in free blocks of the disk. After a rotation, a join with an
earlier token gets no answer, instead of a refusal. The signing key is never rotated, because a
thief could also sign the record that passes the membership on.

Invariants:
* The stored self record decides which key this node uses (keel.mesh.node.store). So step 3 is one
  write, and a rotation that stops before that write has interrupted no connection.
* (K1) The old key is kept until every member has responded under the new key, or is removed. So a
  member that missed the push, and hears no other member, can still be reached.
* Step 3 requires that every member has the announcement, and that no member with a lower signing
  key has announced a rotation. So two members never both lack each other's new key. Neither could
  push to the other then, except by chance.
* (K2) Step 3 waits while a token, an unconfirmed join or a clone depends on the old key. A clone
  would answer with a newer record that names the old key.
* (K3) Only the process that holds the rotation's lock gives the interface the key that is not in
  use. Every sync takes that lock first, and continues an open rotation.
* (K4) The command starts a sync before step 2, which then waits for the lock. If the command is
  killed during a push, that sync ends the push on time. So the kill causes no election in etcd.
* If etcd has a short election timeout, a leader transfers the leadership before step 3, and before
  it repeats step 4.
"""

import math
import textwrap
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager

from msgspec import Struct

from keel.mesh.channel import broadcast, exchange, rpc
from keel.mesh.channel.exchange import RosterAnswer, RosterRequest
from keel.mesh.etcd.cluster import election_timeout
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import open_at
from keel.mesh.lifecycle import rekey_policy as policy
from keel.mesh.lifecycle.rekey_policy import Obstacle, Progress
from keel.mesh.membership import key_pairs, roster
from keel.mesh.membership.key_pairs import WgPair
from keel.mesh.membership.members import Member, join_names, list_names, short_list
from keel.mesh.node import catch_up, clone_watch, net_settings, removed, self_record, store, units
from keel.mesh.node.store import KeyRotation, Node
from keel.mesh.reach.relay_addresses import is_relayed
from keel.mesh.wireguard import tunnel
from keel.mesh.wireguard.wg_config import find_peer
from keel.places.unit_names import SYNC_UNIT
from keel.ports import Deadline, Host
from keel.ports.clock import attempts
from keel.results.errors import KeelError, Refused
from keel.results.outcome import Done, Incomplete, Plan
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Secret, SigningKey, WgKey

COMMAND_SECONDS = 90.0  # Enough for nine members that rotate their keys one after the other.
LOCK_SECONDS = 150.0  # Longer than the command holds the lock.
STANDBY_SECONDS = 10.0
PAUSE_SECONDS = 0.5


class Rotated(Struct, frozen=True, kw_only=True):
    """`public_key` is the key that this node uses."""

    name: str
    public_key: WgKey


def rotate(host: Host, spec: Spec) -> Done[Rotated] | Incomplete[Rotated]:
    """Rotate the key, or continue an open rotation."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    is_new = node.key_rotation is None
    if is_new:
        _check_may_begin(host, node)
    successor = election_timeout.successor_for_pause(host, node) if host.dry_run else None
    host.begin(_plan(spec, node, successor.display if successor else ""))
    if is_new or catch_up.is_behind(host):
        # systemd starts no second sync while one is running, so wait for that one to end (K4).
        host.console.waiting("Synchronizing with the other members")
        host.units.start(SYNC_UNIT)
    obstacle = None
    with _locked(host):
        if is_new:
            _create_key(host)
        _start_standby(host)
        for number, _ in enumerate(attempts(host.clock, COMMAND_SECONDS, pause=2.0)):
            obstacle = _advance(host, spec, retry_now=number == 0)
            if obstacle is None:
                break
            host.console.waiting(textwrap.shorten(f"Waiting: {obstacle.text}", width=80))
    value = Rotated(name=node.name, public_key=store.require(host).identity.wireguard.public)
    if obstacle is None:
        return Done(value=value, changed=("key/wireguard rotated",))
    remedy = f"{obstacle.remedy}. The sync timer continues the rotation"
    return Incomplete(value=value, missing=(obstacle.text,), remedy=remedy)


def resume(host: Host, spec: Spec) -> None:
    """Continue an open rotation in a sync. An error is only logged, so that the sync still runs."""
    store.save_optional(host, host.paths.rekey_standby, b"")
    try:
        with _locked(host):
            node = store.require(host)
            if node.key_rotation is None or node.me is None:
                return
            obstacle = _advance(host, spec, retry_now=False)
    except KeelError as error:
        host.console.say(f"Failed to continue the rotation of the WireGuard key: {error.summary()}")
        return
    if obstacle is None:
        host.console.say("Finished the rotation of the WireGuard key.")
    else:
        host.console.say(f"The rotation of the WireGuard key is not finished: {obstacle.text}.")


def _locked(host: Host) -> AbstractContextManager[None]:
    return host.locks.hold(host.paths.rekey_lock, what="the key", wait_seconds=LOCK_SECONDS)


def _start_standby(host: Host) -> None:
    """Start a sync (K4). Before the first push, wait until that sync has loaded its code."""
    host.files.remove(host.paths.rekey_standby)
    units.trigger_sync(host)
    if store.require(host).uses_next_key:
        return
    for _ in attempts(host.clock, STANDBY_SECONDS, pause=0.1):
        if host.files.exists(host.paths.rekey_standby):
            return


def _check_may_begin(host: Host, node: Node) -> None:
    units.refuse_blocked(host)
    obstacle = _local_obstacle(host, node)
    others = store.others(node)
    if obstacle is None and others:
        host.console.waiting(f"Checking the connection to {short_list(others)}")
        responding = rpc.bodies(broadcast.ping(host, node, others, full=True))
        if silent := [member for member in others if member not in responding]:
            obstacle = policy.silent(silent)
    if obstacle is not None:
        raise Refused(obstacle.rule, f"cannot rotate the key: {obstacle.text}", obstacle.remedy)


def _local_obstacle(host: Host, node: Node) -> Obstacle | None:
    """Return what forbids step 3, as far as this node's own state shows it (K2)."""
    now = host.clock.now()
    if (node.me and len(node.me.self_hashes) > 1) or clone_watch.is_cloned(host, node):
        return policy.CLONED
    if host.files.exists(host.paths.pending_join(node.mesh)):
        return policy.JOINING
    if store.change_is_pending(host):
        return policy.CHANGING
    if host.files.exists(host.paths.signer_state):
        return policy.BECOMING_SIGNER
    if invites := [state for state in load_invites(host) if open_at(state, now)]:
        return policy.open_invite(invites[0].invite)
    if blocked := [member for member in node.view.members if member.key in node.blocked]:
        return policy.blocked(blocked[0])
    return None


def _plan(spec: Spec, node: Node, successor: str) -> Plan:
    others = store.others(node)
    names = join_names(member.display for member in others)
    interface = spec.network.wireguard.interface
    switch = f"switch the interface {interface} to the new key"
    if others:
        switch += ", which interrupts this node's connections in the mesh for about 2 seconds"
    is_unsigned = not node.uses_next_key
    return Plan.of(
        (node.key_rotation is None, "make-key", "this node", "create a new WireGuard key"),
        (bool(successor), "move-leader", successor, f"transfer etcd's leadership to {successor}"),
        (is_unsigned, "sign-self", "this node", "sign a record with the new public key"),
        (bool(others), "tell-members", list_names(others), f"send the new public key to {names}"),
        (is_unsigned, "switch-key", interface, switch),
        (True, "erase-key", "this node", "erase the old private key when no member needs it"),
    )


def _create_key(host: Host) -> None:
    """Take step 1, unless another command has just taken it."""
    with store.locked_node(host) as node:
        if node.key_rotation is None:
            pair = key_pairs.wg_pair(Secret(host.random.bytes(key_pairs.KEY_BYTES)))
            store.save_key(host, host.paths.next_wireguard_key, pair.private)


def _advance(host: Host, spec: Spec, *, retry_now: bool) -> Obstacle | None:
    """Take the remaining steps. Return None if the rotation is finished."""
    with store.locked_node(host) as node:
        rotation = node.key_rotation
        if rotation is None:
            return None
        device = host.wireguard.show(spec.network.wireguard.interface)
        if device is None or not node.uses_next_key:
            tunnel.bring_up(host, spec, node)
    if not node.uses_next_key:
        if obstacle := _sign_new_key(host, spec, rotation):
            return obstacle
        _push(host, spec, rotation, policy.PUSH_SECONDS)
    elif device is not None and device.key != rotation.new.public:
        _take_over_push(host, spec, rotation)
    if _confirm(host, spec):
        progress = _progress(host)
        if retry_now or policy.retry_is_due(progress, host.clock.monotonic()):
            _note(host, retries=progress.retries + 1)
            election_timeout.hand_over_before_pause(host, store.require(host))
            _push(host, spec, rotation, policy.retry_seconds(progress))
            _confirm(host, spec)
    return _erase_old_key(host)


def _sign_new_key(host: Host, spec: Spec, rotation: KeyRotation) -> Obstacle | None:
    """Take steps 2 and 3."""
    with store.locked_node(host) as node:
        node = self_record.refresh(host, net_settings.in_force(host, spec), node)
    record = node.me.self_record if node.me else None
    is_announced = record is not None and record.next_wireguard == rotation.new.public
    others = store.others(node)
    informed = _exchange(host, spec, others, rpc.PING_SECONDS, "Announcing the new key to")
    if others and not informed:
        # This node may have lost its record with the new key, which the members have.
        with _interface_key(host, spec, rotation.new):
            _exchange(host, spec, others, policy.LONG_PUSH_SECONDS, "Trying the new key with")
    node = store.require(host)
    if policy.earlier_rotation(node.view, node.key) is None:  # It is this node's turn.
        election_timeout.hand_over_before_pause(host, node)
    with store.locked_node(host) as node:
        if node.uses_next_key:
            return None
        if obstacle := _local_obstacle(host, node) or policy.earlier_rotation(node.view, node.key):
            return obstacle
        if missing := [member for member in store.others(node) if member.key not in informed]:
            return policy.uninformed(missing)
        if not is_announced:
            return policy.CANNOT_SIGN
        host.files.remove(host.paths.rekey_progress)
        switched = replace(node, identity=replace(node.identity, wireguard=rotation.new))
        self_record.refresh(host, net_settings.in_force(host, spec), switched)
        return None if store.require(host).uses_next_key else policy.CANNOT_SIGN


def _push(host: Host, spec: Spec, rotation: KeyRotation, seconds: float) -> None:
    """Take step 4 for the members that have not confirmed the new key.

    A relay that has the new key forwards nothing for the old key. So relayed members come first.
    """
    members = _unconfirmed(host)
    device = host.wireguard.show(spec.network.wireguard.interface)
    peers = {member: find_peer(device, member.wireguard) for member in members}
    relayed = [member for member, peer in peers.items() if peer and is_relayed(peer.endpoint)]
    with _interface_key(host, spec, rotation.old):
        if 0 < len(relayed) < len(members):
            _exchange(host, spec, relayed, seconds / 2, "Sending the new key to")
        end = Deadline.after(host.clock, seconds if members else 0.0)
        try:
            _exchange(host, spec, members, policy.SEND_SECONDS, "Sending the new key to")
            _note(host, push_ends=end.at)
            _exchange(host, spec, members, end.remaining(host.clock), "Sending the new key to")
        finally:  # A push also ends on time after Ctrl-C.
            host.clock.sleep(end.remaining(host.clock))


def _take_over_push(host: Host, spec: Spec, rotation: KeyRotation) -> None:
    """Finish step 4 after a kill. Some members may already be waiting for the new key (K4)."""
    push_ends = _progress(host).push_ends
    if push_ends is None:
        _push(host, spec, rotation, policy.PUSH_SECONDS)
        return
    seconds = min(Deadline(push_ends).remaining(host.clock), policy.LONG_PUSH_SECONDS)
    with _interface_key(host, spec, rotation.old):
        _exchange(host, spec, _unconfirmed(host), seconds, "Sending the new key to")


def _confirm(host: Host, spec: Spec) -> bool:
    """Ask the unconfirmed members under the new key. Return whether a member did not respond."""
    members = _unconfirmed(host)
    responding = _exchange(host, spec, members, rpc.PING_SECONDS, "Confirming the new key with")
    if store.require(host).uses_next_key:  # A clone's record may have put the old key back in use.
        _note(host, confirmed=_progress(host).confirmed | responding)
    return len(responding) < len(members)


def _erase_old_key(host: Host) -> Obstacle | None:
    """Take step 6 if every member has confirmed the new key, even a blocked member (K1)."""
    with store.locked_node(host) as node:
        if not node.uses_next_key:
            return policy.CLONED
        confirmed = _progress(host).confirmed | {node.key}
        if missing := [member for member in node.view.members if member.key not in confirmed]:
            return policy.unconfirmed(missing)
        # This also deletes the temporary files of killed processes, which may contain a key.
        host.files.make_dir(host.paths.mesh)
        store.save_key(host, host.paths.wireguard_key, node.identity.wireguard.private)
        host.files.remove(host.paths.next_wireguard_key)
        host.files.remove(host.paths.rekey_progress)
    return None


def _exchange(
    host: Host, spec: Spec, members: Collection[Member], seconds: float, activity: str
) -> frozenset[SigningKey]:
    """Send this node's self record, and fetch each member's, for at most that many seconds.

    Returns the members that have responded, and have the same two records as this node.
    """
    deadline = Deadline.after(host.clock, seconds)
    node = store.require(host)
    own = tuple(filter(None, (self_record.newest(node),)))
    first = RosterRequest(digest=roster.digest(node.roster), records=own)
    requests = dict.fromkeys(members, first)
    for _ in range(math.ceil(seconds / PAUSE_SECONDS)):
        if not requests or deadline.passed(host.clock):
            break
        host.console.waiting(f"{activity} {short_list(requests)}")
        timeout = deadline.remaining(host.clock)
        replies = rpc.call_all(
            host, node, requests, exchange.ROSTER, RosterAnswer, timeout_seconds=timeout
        )
        for member, answer in rpc.bodies(replies).items():
            if answer.records:
                node, _ = tunnel.merge_records(host, spec, answer.records)
            if policy.knows_both(node.roster, node.view, (node.key, member.key), answer):
                del requests[member]
            else:
                requests[member] = exchange.next_request(node.roster, answer) or first
        if requests:
            host.clock.sleep(min(PAUSE_SECONDS, deadline.remaining(host.clock)))
    return frozenset(member.key for member in members if member not in requests)


@contextmanager
def _interface_key(host: Host, spec: Spec, pair: WgPair) -> Iterator[None]:
    """Give the interface this key for a while, and afterwards the key that is in use (K3)."""
    try:
        with store.locked(host):
            _set_key(host, spec, pair)
        yield
    finally:
        with store.locked_node(host) as node:
            _set_key(host, spec, node.identity.wireguard)


def _set_key(host: Host, spec: Spec, pair: WgPair) -> None:
    """The peers keep their endpoints, and the next packet to each peer starts a handshake."""
    wanted = net_settings.in_force(host, spec).network.wireguard
    host.wireguard.raise_interface(
        wanted.interface, port=wanted.port, mtu=wanted.mtu, private=pair.private
    )


def _unconfirmed(host: Host) -> list[Member]:
    confirmed = _progress(host).confirmed
    return [member for member in store.others(store.require(host)) if member.key not in confirmed]


def _progress(host: Host) -> Progress:
    return store.load_optional(host, Progress, host.paths.rekey_progress) or Progress()


def _note(host: Host, **changes: object) -> None:
    store.save_optional(host, host.paths.rekey_progress, replace(_progress(host), **changes))
