"""`keel mesh remove`: removes a member, or blocks it on this node.

keel.mesh.lifecycle.removal_policy decides which. This module takes the steps, in this order:

1. Check that etcd keeps its quorum (keel.mesh.etcd.cluster.member_removal). Before a block,
   transfer the leadership to a voter that both members still reach afterwards.
2. Drop the member's WireGuard peer, as a pending change.
3. Once that change is confirmed, sign the removal, or store the block.
4. Send the record to the removed member, and then to the other members.
5. If the removal counts, remove the member from etcd and revoke its certificates.

keel.mesh.lifecycle.stolen has the removal that skips the check and the confirmation.

Invariants:
(V1) A signed record cannot be taken back. So nothing is signed until the pending change is
     confirmed. The recovery key signs earlier, but its record stays in the pending change until
     then, and is deleted if that change is undone.
(V2) The record or the block is stored before the pending change is deleted. So a crash between the
     two leaves the member disconnected, and a second run signs nothing twice.
(V3) The right to remove is checked again under the lock, just before signing. If the right is gone,
     the member is only blocked.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator
from datetime import datetime
from functools import cache, partial
from ipaddress import IPv6Address

from msgspec import Struct, field

from keel.mesh.channel import broadcast, silence
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.cluster import leadership, member_removal
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcdstate import remedies, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import removal_notice, removal_policy
from keel.mesh.lifecycle.removal_policy import RemovalView
from keel.mesh.membership import commands, dsse, members, record_builder, succession
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.trust_store import with_block
from keel.mesh.node import removed, store, units
from keel.mesh.node.pending_change import Means, PeerRemoval, PendingChange
from keel.mesh.node.store import Node, others
from keel.mesh.reach.current_paths import paths_of_peers
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import KeelError, Refused, after_change, taking_back
from keel.results.outcome import Done, Incomplete, Plan
from keel.results.remedy import NextCommand, Remedy
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import SigningKey


class Removed(Struct, frozen=True, kw_only=True):
    """The result of a removal or a block."""

    name: str
    address: IPv6Address
    counts: bool  # the member is removed from the whole mesh
    told: tuple[str, ...] = ()
    not_told: tuple[str, ...] = ()
    is_notified: bool = False  # the removed member itself has received the removal
    etcd: str = ""  # a note, if the member stays in the etcd cluster
    enforced: member_removal.Enforced = field(default_factory=member_removal.Enforced)
    admitter: str = ""  # the member that has the right to remove it
    instead: Remedy = Remedy()  # After a block, the ways to remove the member.
    begun_on: str = ""  # With --stolen, the other member that has made the removal.
    next_commands: tuple[NextCommand, ...] = ()
    exposed: tuple[str, ...] = ()  # With --stolen, what the thief still has, and what to do.


def remove(
    host: Host,
    spec: Spec,
    text: str,
    *,
    typed: str | None = None,
    consent: Override | None = None,
    recovery: SigningPair | None = None,
    confirm_block: Callable[[RemovalView, Plan], bool] | None = None,
) -> Done[Removed] | Incomplete[PendingChange]:
    """Remove the member that `text` names. The result is Incomplete if the operator must confirm.

    For the signer or with a `consent`, `typed` must repeat the member's name. `recovery` is the
    recovery key, which may remove any member. `confirm_block` is called before a removal becomes a
    mere block. It returns whether it has asked the operator, and raises an error to cancel.
    """
    node = store.require(host)
    removed.refuse_removed(host, node)
    gone = _already_removed(host, node, text)
    if gone is not None:
        return _spread_again(host, gone)
    member = members.find(node.view, text)
    view = _observe(host, node, member, with_key=recovery is not None)
    means = removal_policy.decide(view)
    removing = PeerRemoval(
        subject=member.key, name=member.display, address=member.address, means=means
    )
    if recovery is not None:
        own, now = node.identity.signing, host.clock.now()
        signed = record_builder.new_key_removal(node.roster, own, recovery, member.key, now=now)
        removing = replace(removing, record=dsse.encode(signed))
    if view.is_signer:
        host.console.say(_signer_notice(view))
    needs_name = view.is_signer or consent not in (None, Override())
    command = commands.remove(node.view, member.key, commands.KEY_OPTION if recovery else ())
    check_quorum = partial(
        member_removal.check_removal, command=command, means=means, warn=cache(host.console.say)
    )
    if needs_name and not host.dry_run and typed != member.display:
        with contextlib.suppress(KeelError):  # Only say what the operator is asked to confirm.
            check_quorum(replace(host, dry_run=True), node, member, consent)
        removal_policy.require_typed_name(member.display, typed)
    if means is Means.BLOCK and view.blocked:
        return Done(value=_result(host, node, removing))
    commit_confirm.refuse_pending(host)
    asking = silence.remembering(host)

    def check() -> tuple[datetime | None, Member | None]:
        """Return the new snapshot, and the voter that is to take over the leadership."""
        with _offering_stolen(view):
            taken = check_quorum(asking, node, member, consent)
        if means is Means.REMOVAL:
            return taken, None
        return taken, leadership.successor_for_block(host, spec, node, member)

    snapshot, successor = check()
    if not silence.was_silent(asking, member.address):
        endpoint = removal_notice.endpoint_of(host, spec, node, member, with_key=bool(recovery))
        removing = replace(removing, endpoint=endpoint)
    next_leader = successor.display if successor else ""
    plan = removal_policy.plan(view, means, next_leader, tells=removing.endpoint is not None)
    host.begin(plan)
    if means is Means.BLOCK and confirm_block is not None and confirm_block(view, plan):
        snapshot, successor = check()  # The question may have waited for hours.
    if successor is not None:
        _transfer_leadership(host, node, successor)
    # With that consent, the check has already removed the member from etcd.
    has_left_etcd = consent is not None and consent.one_voter
    with daily.dropped_if_refused(host, snapshot), after_change(changed=has_left_etcd):
        if not view.blocked:
            again = f"{command} --confirm {typed}" if typed else command
            with _explaining_undo(view, reached_through(host, spec, node, member.key), again):
                return _drop_peer(host, spec, removing)
        # The peer is already gone, so there is no network change to confirm.
        with commit_confirm.changing(host) as node:
            node, records = _sign_or_block(host, node, removing)
        return _announce(host, spec, node, member, removing, records)


def _spread_again(host: Host, gone: Removed) -> Done[Removed]:
    """An interrupted run may not have sent the removal to the other members."""
    if not host.dry_run:
        units.trigger_sync(host)
    return Done(value=gone)


def reached_through(host: Host, spec: Spec, node: Node, relay: SigningKey) -> tuple[Member, ...]:
    """Return the members that this node reaches through that relay."""
    device = host.wireguard.show(spec.network.wireguard.interface)
    paths = paths_of_peers(host, node, device.peers if device else ())
    return tuple(member for member in others(node) if paths[member.key].relay == relay)


@contextlib.contextmanager
def _offering_stolen(view: RemovalView) -> Iterator[None]:
    """A refusal that protects the quorum must not leave a thief in the mesh."""
    try:
        yield
    except Refused as refusal:
        refusal.advice = removal_policy.or_stolen(view, refusal.advice)
        raise


@contextlib.contextmanager
def _explaining_undo(
    view: RemovalView, dependents: Collection[Member], command: str
) -> Iterator[None]:
    """Say how to continue if the removal of a relay is undone, because a retry would be too."""
    try:
        yield
    except Refused as refusal:
        if refusal.rule != rule_names.WINDOW_UNCONFIRMED or not dependents:
            raise
        names = join_names(member.display for member in dependents)
        with taking_back():
            raise Refused(
                refusal.rule,
                f"{refusal.summary()}. This node reaches {names} through {view.name}",
                removal_policy.another_relay_first(view, command),
            ) from None


def _transfer_leadership(host: Host, node: Node, successor: Member) -> None:
    """A failure does not stop the block, because a stolen leader could refuse the transfer."""
    name = successor.display
    host.console.waiting(f"Transferring the leadership of etcd to {name}")
    try:
        leadership.move(host, node, name)
    except KeelError as error:
        host.console.say(f"warning: cannot transfer the leadership to {name}: {error.summary()}")
    else:
        host.console.say(f"Transferred the leadership of etcd to {name}.")


def _signer_notice(view: RemovalView) -> str:
    return (
        f"{view.name} is the signer. Until the signer is replaced, no etcd certificate can be"
        " issued, renewed or revoked, and etcd fails when its certificates expire. After the"
        f" removal, run `{view.replace_command}`"
    )


def _drop_peer(
    host: Host, spec: Spec, removing: PeerRemoval
) -> Done[Removed] | Incomplete[PendingChange]:
    def check_still_member(node: Node) -> PeerRemoval:
        members.find(node.view, removing.subject)  # refuses if the member was removed meanwhile
        return removing

    try:
        pending = commit_confirm.change(host, spec, check_still_member)
    except Refused:
        gone = _already_removed(host, store.require(host), removing.subject)
        if gone is None:
            raise
        # Another member, or the operator's confirmation, has finished the removal.
        return Done(value=gone)
    if isinstance(pending, Incomplete):
        return pending
    return carry_out(host, spec, pending, removing)


def carry_out(
    host: Host, spec: Spec, pending: PendingChange, removing: PeerRemoval
) -> Done[Removed]:
    """Finish a removal whose pending change was confirmed (V1, V2)."""
    with commit_confirm.committing(host, spec, pending) as node:
        member = node.view.by_key(removing.subject)
        node, records = _sign_or_block(host, node, removing)
    return _announce(host, spec, node, member, removing, records)


def plan_confirmed(host: Host, removing: PeerRemoval) -> Plan:
    node = store.require(host)
    member = node.view.by_key(removing.subject)
    if member is None:  # the removal is already signed
        why = f"send the removal of {removing.name} to the other members again"
        return Plan.of((True, removal_policy.TELL, removing.name, why))
    view = _observe(host, node, member, with_key=removing.record is not None)
    right_is_gone = removing.means is Means.REMOVAL and view.right is record_builder.Right.NONE
    means = Means.BLOCK if right_is_gone else removing.means
    return removal_policy.plan_confirmed(view, means, tells=removing.endpoint is not None)


def _observe(host: Host, node: Node, member: Member, *, with_key: bool) -> RemovalView:
    right = record_builder.right_to_remove(node.roster, node.key, member.key)
    return RemovalView(
        is_self=member.key == node.key,
        name=member.display,
        right=record_builder.Right.RECOVERY_KEY if with_key else right,
        add_key=remedies.add_key(node),
        is_signer=signer.signer_of(State(host, node)) == member.key,
        blocked=member.key in node.blocked,
        listed=member.address in member_removal.recorded(State(host)),
        admitter=_admitter_name(node, member.key),
        exact_name=succession.of(node.view, member.key).exact_name,
        replace_command=commands.replace(node.view, (member.key,)),
    )


def _sign_or_block(host: Host, node: Node, removing: PeerRemoval) -> tuple[Node, tuple[bytes, ...]]:
    """Sign the record or store the block, unless that is already done (V3).

    Return the updated node and the records to send. The caller holds the lock.
    """
    if removing.record is not None:
        return store.merge_into(host, node, (removing.record,))[0], (removing.record,)
    subject = removing.subject
    live = node.me is not None
    right = record_builder.right_to_remove(node.roster, node.key, subject)
    by_right = removing.means is Means.REMOVAL and live and right is not record_builder.Right.NONE
    if by_right or subject in node.view.removed:
        return store.sign_removal(host, node, subject)
    why = "removed by `keel mesh remove`"
    store.save_trust(host, with_block(node.trust, subject, why=why, now=host.clock.now()))
    return store.require(host), ()


@after_change()
def _announce(
    host: Host,
    spec: Spec,
    node: Node,
    member: Member | None,
    removing: PeerRemoval,
    records: tuple[bytes, ...],
) -> Done[Removed]:
    """Send the records, and apply the removal to etcd. A block has no records to send."""
    is_notified = False
    if member is not None and removing.endpoint is not None:
        is_notified = removal_notice.send(host, spec, node, member, removing.endpoint)
    told: tuple[str, ...] = ()
    not_told: tuple[str, ...] = ()
    if records:
        told, not_told = broadcast.push_records(host, node, others(node), records)
    result = _result(host, node, removing)
    enforced = member_removal.finish_removal(host, node, removing.subject, removing.name)
    stays = removing.address in member_removal.recorded(State(host)) and not result.counts
    etcd = f"{result.name} stays in etcd until it is removed from the mesh" if stays else ""
    result = replace(
        result, told=told, not_told=not_told, etcd=etcd, enforced=enforced, is_notified=is_notified
    )
    verb = "removed" if result.counts else "blocked here"  # Programs match these words.
    return Done(value=result, changed=(f"member/{result.name} {verb}",))


def _result(host: Host, node: Node, removing: PeerRemoval) -> Removed:
    counts = removing.subject in node.view.removed
    instead = Remedy()
    if member := node.view.by_key(removing.subject):
        instead = removal_policy.instead_of_block(_observe(host, node, member, with_key=False))
    return Removed(
        name=removing.name,
        address=removing.address,
        counts=counts,
        admitter=_admitter_name(node, removing.subject),
        instead=instead,
    )


def _admitter_name(node: Node, subject: SigningKey) -> str:
    member = node.view.by_key(subject)
    return node.name_of(member.remover) if member and member.remover else ""


def _already_removed(host: Host, node: Node, text: str) -> Removed | None:
    """Return the result for a removed member, unless `text` also names a current member."""
    key = succession.find(node.roster, node.view, text)
    if key not in node.view.removed:
        return None
    address = node.roster.founding.address_of(key)
    gone = PeerRemoval(subject=key, name=node.name_of(key), address=address, means=Means.REMOVAL)
    return _result(host, node, gone)
