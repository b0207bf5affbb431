"""Cancels invites: at the operator's request, and those that no machine should use any more.

Invariants:
(X1) A node that has claimed an invite has a signed admission. So cancelling that invite also signs
     the node's removal, before the invite is stored as cancelled. That does not apply to a node
     that the inviter knows as a member.
(X2) A claim reserves its name only on the inviter. If another machine joins elsewhere with that
     name first, the claim is cancelled, so that the mesh does not get two members with one name.
(X3) A node that finds its state restored cancels its open invites, because it may have cancelled or
     used them since. It removes no claimant, whose join may have finished. If the operator has
     cancelled such a claim, the other members have the removal (X1).
(X4) The operator's cancellation is followed by a new self record. So the other members can prove
     that an earlier state is outdated, however recent that state is, and also without etcd.
"""

from collections.abc import Collection, Iterable

from keel.mesh.invite import files, invite_state
from keel.mesh.invite.invite_state import OPEN, InvitePhase, InviteState
from keel.mesh.membership import members, succession
from keel.mesh.membership.members import join_names, list_names
from keel.mesh.node import clone_watch, removed, store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Done
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import SigningKey


def cancel(host: Host, spec: Spec, wanted: str) -> Done[InviteState]:
    """Cancel the invite whose ID starts with `wanted`.

    A node that has claimed the invite is removed (X1), unless it was already a member.
    """
    with commit_confirm.changing(host) as node:
        state = invite_state.find_invite(files.load_invites(host), wanted)
        cancelled = invite_state.cancel_invite(state, host.clock.now())
        claim = state.claim
        claimant = claim.name if claim else ""
        others = store.others(node)
        removes = claim is not None and node.view.by_key(claim.ed25519) is None
        if removes and node.me is None:
            text = f"cannot remove {claimant}: this node was removed from the mesh"
            raise Refused("signer-not-live", text, removed.refusal(host).remedy())
        remove = (
            f"remove {claimant}, which has started to join with the invite but has not finished"
        )
        notify = f"send the removal to {join_names(member.display for member in others)}"
        host.begin(
            (True, "cancel-invite", state.invite, f"cancel invite {state.invite}"),
            (removes, "sign-removal", claimant, remove),
            (removes and bool(others), "tell-members", list_names(others), notify),
        )
        clone_watch.demand_record(host, node)  # The sync signs and sends the record (X4).
        node = close(host, node, state)
        tunnel.bring_up(host, spec, node)
    units.trigger_sync(host)
    units.trigger_tend(host)
    return Done(value=cancelled, changed=(f"invite/{cancelled.invite} cancelled",))


def close(host: Host, node: Node, state: InviteState) -> Node:
    """Store an invite as cancelled (X1). The caller holds the lock, and updates the peers."""
    claim = state.claim
    if claim is not None and not node.view.knows(claim.ed25519):
        node, _ = store.merge_into(host, node, (claim.admission,))
        node, _ = store.sign_removal(host, node, claim.ed25519)
    files.save_invite(host, _cancelled(host, state))
    return node


def cancel_needless(host: Host, node: Node, responding: Collection[members.Member]) -> None:
    """Cancel the invites that no machine should use any more."""
    keys = {member.key for member in responding}
    for state in files.load_invites(host):
        if (reason := _why_needless(node, state, keys)) is None:
            continue
        with store.locked_node(host) as current:
            if files.load_invite(host, state.invite) == state:  # else a join has just gone on
                close(host, current, state)
                host.console.say(f"Cancelled invite {state.invite}, because {reason}.")


def open_invites(host: Host) -> list[InviteState]:
    """Return the invites that are stored as open. The clock may be wrong, so it is not asked."""
    return [state for state in files.load_invites(host) if state.phase in OPEN]


def cancel_restored(host: Host, invites: Iterable[InviteState]) -> None:
    """Cancel those of the invites that are still open (X3). The caller updates the peers."""
    wanted = {state.invite for state in invites}
    with store.locked(host):
        for state in open_invites(host):
            if state.invite in wanted:
                files.save_invite(host, _cancelled(host, state))
                host.console.say(
                    f"Cancelled invite {state.invite}, because this node's state was restored or"
                    " copied."
                )


def as_if_cancelled(host: Host, node: Node) -> tuple[InviteState, ...]:
    """Return all invites as `cancel_needless` would leave them if no member responded."""
    return tuple(
        _cancelled(host, one) if _why_needless(node, one, ()) else one
        for one in files.load_invites(host)
    )


def _cancelled(host: Host, state: InviteState) -> InviteState:
    return replace(state, phase=InvitePhase.CANCELLED, closed=host.clock.now())


def has_lost_name(node: Node, state: InviteState) -> bool:
    """Whether another machine has joined with the name of this unfinished join (X2)."""
    claim = state.claim
    if claim is None or state.phase is not InvitePhase.CLAIMED or node.me is None:
        return False
    if claim.chain or node.view.knows(claim.ed25519):
        return False  # The node has its name from an earlier admission.
    replaced = state.successor.predecessors if state.successor else ()
    return any(member.key not in replaced for member in node.view.named(claim.name))


def _why_needless(node: Node, state: InviteState, responding: Collection[SigningKey]) -> str | None:
    if state.claim is not None and has_lost_name(node, state):
        return f"another machine has joined as {state.claim.name}"
    successor = state.successor
    if successor is None or state.phase is not InvitePhase.UNUSED:
        return None
    if any(key in responding for key in successor.predecessors):
        return f"{successor.name} responds again"
    namesakes = succession.of(node.view, successor.replaces).namesakes
    if any(member.key not in successor.predecessors for member in namesakes):
        return f"another machine has joined as {successor.name}"
    return None
